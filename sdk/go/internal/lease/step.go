package lease

import (
	"cmp"
	"hash/crc32"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"coord.invalid/coord/internal/pb"
)

const (
	repeatInterval = 200 * time.Millisecond // For Close, Handover and Withdraw.
	maxTerms       = 10_000                 // In one message. Nodes accept 256 KiB.
)

// Output is what the caller of Step has to do.
type Output struct {
	Overdue     *Run // End the process, because this work has not stopped (rule 13).
	Stop, Start []*Run
	Urgencies   []*Run // Their Urgency has changed.
	Stalled     *Run   // Its term was lost because Step was not called for as long as Stall.
	Stall       time.Duration
	Send        []*pb.SessionRequest
	Awaits      bool                // One of those needs an answer. See Patience.
	Withdraw    *pb.WithdrawRequest // Make this call, and report with Drained.
	Warnings    []string
	Left        bool // No work runs or will start.
	Done        bool // Also, the nodes have no session of the member.
	Wake        Time // Call Step again by then.
}

// Step returns what is due.
func (m *Machine) Step(now Time) Output {
	m.out.Wake = Never
	m.stopAsPlanned(now)
	for index, s := range m.slots {
		m.expire(now, s)
		// A term that would have to stop in a moment waits for the next renewal.
		if s.run == nil && s.owned > s.givenUp && m.leftAt == 0 && m.hasTime(now) && m.due(now, m.Backoff.until) {
			s.suspended, m.Backoff.reason = nil, ""
			s.run = &Run{Session: m.id, Slot: index, Term: s.owned, deadline: m.deadline, margin: m.margin}
			m.running++
			m.out.Start = append(m.out.Start, s.run)
		}
		if r := s.run; r != nil && r.Cause != nil {
			m.superviseStop(now, r)
		}
	}
	m.out.Left = m.leftAt != 0 && !m.drains && m.running == 0
	if r := m.failed; r != nil && (m.slots[r.Slot].owned != r.Term || m.due(now, r.timeoutFrom+time.Second)) {
		m.failed = nil
	}
	if m.out.Left && m.id != nil && m.failed == nil {
		m.end(now, "the member has left", true)
	}
	switch {
	case m.id != nil:
		m.sendHeartbeat(now)
		m.sendReleases(now)
		m.informRouters(now)
	case m.running > 0: // Rule 9.
	case m.closing != nil:
		if m.every(now, &m.repeatAt, repeatInterval) {
			m.ask(&pb.SessionRequest{Kind: &pb.SessionRequest_Close{Close: &pb.Close{SessionId: m.closing}}})
		}
	case m.out.Left && !m.Opening():
		m.out.Done = true
	case m.due(now, m.openAt):
		if !m.Opening() {
			m.open.RequestId = m.newID()
		}
		m.openAt, m.open.Withdrawn, m.open.Nofailover = Never, m.out.Left, m.out.Left
		m.ask(&pb.SessionRequest{Kind: &pb.SessionRequest_Open{Open: proto.CloneOf(m.open)}})
	}
	out := m.out
	m.out, m.steppedAt = Output{}, now
	return out
}

// Patience returns how long to wait for an answer before the next attempt on another stream. A
// round of attempts fits between a regular heartbeat and the time to stop.
func (m *Machine) Patience(now Time, attempts, round int) time.Duration {
	live := now < max(m.deadline, m.openedAt+m.length)
	switch {
	case m.Opening() && m.leftAt == 0:
		return min(2*time.Second<<min(attempts/round, 4), 30*time.Second)
	case m.id == nil:
		return 500 * time.Millisecond << min(attempts/round, 3)
	case attempts == 0 || live && m.open.Lock != 0 && m.running == 0: // Waiters are many, and have no work to save.
		return (m.length - m.margin) * 2 / 9
	case live:
		return (m.length - m.margin) / 3 / time.Duration(round)
	}
	return min(4*time.Second, 2*m.length)
}

// due reports whether the time has come, and otherwise asks for a Step then.
func (m *Machine) due(now, at Time) bool {
	if now < at {
		m.out.Wake = min(m.out.Wake, at)
	}
	return now >= at
}

// every is like due, and schedules a repetition.
func (m *Machine) every(now Time, at *Time, interval time.Duration) bool {
	due := now >= *at
	if due {
		*at = now + interval
	}
	m.due(now, *at)
	return due
}

// hasTime reports whether a third of the lease is left, at the default margin.
func (m *Machine) hasTime(now Time) bool { return !m.due(now, m.deadline-m.margin-m.length/12) }

func (m *Machine) send(request *pb.SessionRequest) { m.out.Send = append(m.out.Send, request) }

func (m *Machine) ask(request *pb.SessionRequest) {
	m.send(request)
	m.out.Awaits = true
}

// untilOwnStep returns the time from a heartbeat to the next, by the advice of Acks.heartbeat_steps.
func (m *Machine) untilOwnStep(now Time) time.Duration {
	steps := time.Duration(m.steps)
	step := (m.interval / max(steps, 1)).Truncate(time.Millisecond)
	if steps == 0 || step == 0 {
		return m.interval
	}
	const rounding = 2 * time.Millisecond // A timer may seem this early on the wall clock.
	turn, period := time.Duration(crc32.ChecksumIEEE(m.id)%m.steps), steps*step
	late := (now+m.WallOffset-turn*step+rounding)%period - rounding
	return max(period-max(late, 0), m.interval/3) // A node would count an earlier one as excess.
}

func (m *Machine) sendHeartbeat(now Time) {
	if !m.every(now, &m.beatAt, m.untilOwnStep(now)) {
		return
	}
	m.sequence++ // Rules 2 and 3.
	m.sent = append(m.sent[max(0, len(m.sent)-63):], heartbeat{m.sequence, now, m.roles.GetIndex()})
	m.lastBeat = now
	beat := &pb.Beat{SessionId: m.id, Sequence: m.sequence}
	beat.Health, beat.Detail = m.Backoff.health(now)
	if now < m.Backoff.until {
		m.beatAt = min(m.beatAt, m.Backoff.until)
		m.due(now, m.beatAt)
	}
	for _, s := range m.slots {
		r := s.run
		if r == nil || !r.ready || r.Cause != nil || r.takenIn != 0 && r.takenIn <= m.committed {
			continue
		}
		if len(beat.Taken) == maxTerms {
			r.takenIn = 0
			continue
		}
		r.takenIn = cmp.Or(r.takenIn, m.sequence)
		beat.Taken = append(beat.Taken, &pb.SlotTerm{Slot: r.Slot, Term: r.Term})
	}
	m.ask(&pb.SessionRequest{Kind: &pb.SessionRequest_Beats{Beats: &pb.Beats{Beats: []*pb.Beat{beat}}}})
}

func (m *Machine) sendReleases(now Time) {
	if m.leftAt != 0 && m.failed == nil { // A release before Close could bring a healthy member the slot back.
		return
	}
	batches := map[Time]*pb.Released{}
	for index, s := range m.slots {
		interval, since := m.interval, s.unrenewedSince
		if since != 0 {
			interval = m.length // After an outage, the nodes get the releases of all members.
		}
		if s.run != nil || s.owned == 0 || s.owned > s.givenUp || !m.every(now, &s.releaseAt, interval) {
			continue
		}
		batch := batches[since]
		if batch == nil || len(batch.SlotTerms) == maxTerms {
			batch = &pb.Released{SessionId: m.id}
			if since != 0 {
				batch.UnrenewedFor = durationpb.New(now - since)
			}
			batches[since] = batch
			m.send(&pb.SessionRequest{Kind: &pb.SessionRequest_Released{Released: batch}})
		}
		batch.SlotTerms = append(batch.SlotTerms, &pb.SlotTerm{Slot: index, Term: s.owned})
	}
}
