// Package lease decides when a member may work, when it must stop, and what it sends. It does no
// I/O and reads no clock. The numbers of rules are those of docs/reference/protocol.md.
package lease

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"coord.invalid/coord/internal/pb"
)

// Time is a reading of the member's clock. Readings are positive, so 0 is always in the past.
type Time = time.Duration

// Never is later than every reading.
const Never Time = math.MaxInt64

// Why work has to stop.
var (
	ErrLost    = errors.New("coord: the term has ended")
	errExpired = fmt.Errorf("%w: the lease was not renewed in time", ErrLost)
	errLeaving = fmt.Errorf("%w: the member is leaving", ErrLost)
)

type slot struct {
	highest, givenUp uint64 // Terms. They never decrease, also across sessions.
	owned            uint64 // The current session's term according to the nodes, or 0.
	run              *Run
	suspended        *Run // It was stopped for lack of a renewal. One before the deadline saves its term.
	releaseAt        Time // When Released is due again for owned.
	unrenewedSince   Time // The start of the lease with which owned ran out, or 0.
}

type heartbeat struct {
	sequence uint64
	at       Time
	index    uint64 // That of the latest roles at the time.
}

// session is the state that ends with a session. It is zero while there is none.
type session struct {
	id               []byte
	length, margin   time.Duration // The length is the lease less the drift.
	interval         time.Duration
	openedAt         Time
	deadline         Time        // 0 until a heartbeat is acknowledged.
	sent             []heartbeat // Not acknowledged, oldest first.
	committed        uint64      // The last heartbeat that is known to be in the nodes' log.
	beatAt, lastBeat Time
	steps            uint32 // The latest Acks.heartbeat_steps.
	roles            *pb.Roles
	releaseTimeout   time.Duration
	prepareTimeout   time.Duration // The longest that any roles had.
	withdrawal       *withdrawal
}

// A Machine is one member, or one use of a lock, through all its sessions. Call Step after any
// other method that changes it.
type Machine struct {
	session
	open       *pb.Open // Its RequestId is set from its first sending until it is decided.
	openAt     Time
	newID      func() string
	wantMargin time.Duration
	ended      []string // The latest sessions.
	closing    []byte   // An ended session that the nodes keep until they get Close.
	sequence   uint64
	slots      map[uint32]*slot
	running    int // Slots that have a run.
	repeatAt   Time
	leftAt     Time // When Leave was first called, or 0.
	drains     bool // The member waits for routers before it leaves.

	Backoff   Backoff // The caller may carry it over to the same member's next machine.
	failed    *Run    // Its release comes before Close, so that the nodes record a failure.
	steppedAt Time

	WallOffset time.Duration // How far the wall clock is ahead of the member's. It only aligns heartbeats.

	out Output
}

// New returns a machine that joins with open. A margin of 0 is the default, and newID must return
// unique strings (rule 16).
func New(open *pb.Open, margin time.Duration, newID func() string) *Machine {
	return &Machine{open: open, wantMargin: margin, newID: newID, slots: map[uint32]*slot{}}
}

// Deadline returns the end of the lease, or 0.
func (m *Machine) Deadline() Time { return m.deadline }

// Queued reports whether the nodes renew the session, and have said that it owns nothing.
func (m *Machine) Queued(now Time) bool {
	return m.roles != nil && len(m.roles.Owned) == 0 && now < max(m.deadline, m.openedAt+m.length)
}

// Opening reports whether an Open is undecided.
func (m *Machine) Opening() bool { return m.open.RequestId != "" }

// Undecided reports whether an Open may still take effect after this failure.
func Undecided(failed *pb.OpenFailed) bool {
	if failed.Reason == "TOO_MUCH" { // With a group, it is the limit on temporary groups.
		return failed.Metadata["group"] == ""
	}
	return slices.Contains([]string{"OUTCOME_UNKNOWN", "UNAVAILABLE", "NOT_LEADER",
		"PERMISSION_DENIED", "UNAUTHENTICATED"}, failed.Reason)
}

// Receive handles a message, and reports whether it answers a pending Open, heartbeat or Close.
func (m *Machine) Receive(now Time, response *pb.SessionResponse) bool {
	switch kind := response.Kind.(type) {
	case *pb.SessionResponse_Opened:
		return m.opened(now, kind.Opened)
	case *pb.SessionResponse_OpenFailed:
		return m.openFailed(now, kind.OpenFailed)
	case *pb.SessionResponse_Acks:
		m.steps = kind.Acks.HeartbeatSteps
		for _, ack := range kind.Acks.Acks {
			if m.isCurrent(ack.SessionId) && m.renew(now, ack.Sequence, response.Header.GetAppliedIndex()) {
				return true
			}
		}
	case *pb.SessionResponse_Roles:
		if m.isCurrent(kind.Roles.SessionId) && kind.Roles.Index >= m.roles.GetIndex() {
			m.setRoles(now, kind.Roles)
		}
	case *pb.SessionResponse_ReleaseRequested:
		if m.isCurrent(kind.ReleaseRequested.SessionId) {
			m.releaseRequested(now, kind.ReleaseRequested)
		}
	case *pb.SessionResponse_Closed:
		closed := kind.Closed
		if m.isCurrent(closed.SessionId) {
			m.warn("the session has ended: " + cmp.Or(closed.Reason, closed.Cause))
			m.end(now, cmp.Or(closed.Reason, closed.Cause), closed.Cause == "refused")
			return true
		}
		if m.closing != nil && m.running == 0 && bytes.Equal(closed.SessionId, m.closing) {
			m.closing = nil
			return true
		}
	}
	return false
}

func (m *Machine) isCurrent(id []byte) bool { return m.id != nil && bytes.Equal(id, m.id) }

func (m *Machine) warn(text string) { m.out.Warnings = append(m.out.Warnings, text) }

func (m *Machine) opened(now Time, opened *pb.Opened) bool {
	if m.isCurrent(opened.SessionId) || slices.Contains(m.ended, string(opened.SessionId)) {
		return false
	}
	if m.id != nil {
		m.end(now, "a newer session has replaced this one", false)
	}
	lease := opened.Lease.AsDuration()
	if m.wantMargin > lease/2 {
		m.warn(fmt.Sprintf("StopMargin is cut to half of the lease of %v: raise the group's lease", lease))
	}
	m.id, m.openedAt, m.closing = opened.SessionId, now, nil
	m.length = lease / 1e6 * (1e6 - time.Duration(opened.MaxClockDriftPpm))
	m.margin = min(cmp.Or(m.wantMargin, lease/4), lease/2)
	// A third of the lease at the default margin. A larger one must leave time for other nodes.
	m.interval = min(opened.Heartbeat.AsDuration(), (lease-m.margin)*4/9)
	m.open.RequestId, m.open.ResumeToken = "", opened.ResumeToken
	return true
}

func (m *Machine) openFailed(now Time, failed *pb.OpenFailed) bool {
	if !m.Opening() || failed.RequestId != m.open.RequestId {
		return false
	}
	if failed.Reason == "SESSION_LOST" {
		m.open.RequestId, m.openAt = "", now
	} else if !Undecided(failed) {
		m.open.RequestId, m.openAt = "", now+500*time.Millisecond
	}
	return true
}

func (m *Machine) renew(now Time, sequence, index uint64) bool {
	i := slices.IndexFunc(m.sent, func(h heartbeat) bool { return h.sequence == sequence })
	if i < 0 {
		return false
	}
	if 0 < index && index < m.sent[i].index {
		m.end(now, "the nodes have gone back to an old copy of their data", true)
		return true
	}
	for _, s := range m.slots {
		m.expire(now, s)
	}
	m.deadline = m.sent[i].at + m.length // Rule 4.
	m.sent = m.sent[i+1:]
	if index != 0 { // Otherwise the nodes have only vouched for it.
		m.committed = sequence
	}
	for _, s := range m.slots {
		if s.run != nil && !s.run.revoked {
			s.run.deadline = m.deadline
		}
	}
	return true
}

func (m *Machine) slot(index uint32) *slot {
	if m.slots[index] == nil {
		m.slots[index] = &slot{}
	}
	return m.slots[index]
}

func (m *Machine) setRoles(now Time, roles *pb.Roles) {
	if roles.Failsafe != nil && m.roles.GetFailsafe() == nil && m.open.Lock == 0 {
		m.warn("the group is in failsafe mode, which the Go SDK lacks: this member cannot take over until that is turned off")
	}
	m.roles, m.releaseTimeout = roles, cmp.Or(roles.ReleaseTimeout.AsDuration(), m.releaseTimeout)
	m.prepareTimeout = max(m.prepareTimeout, roles.PrepareTimeout.AsDuration())
	owned := map[*slot]uint64{}
	for _, one := range roles.Owned {
		owned[m.slot(one.Slot)] = one.Term
	}
	for _, s := range m.slots {
		m.setOwned(now, s, owned[s], "the nodes have taken the slot away")
	}
}

func (m *Machine) setOwned(now Time, s *slot, term uint64, why string) {
	if term == s.owned {
		return
	}
	m.expire(now, s)
	if s.suspended != nil {
		s.givenUp, s.suspended = max(s.givenUp, s.suspended.Term), nil
	}
	if s.run != nil {
		s.run.revoked = true
		m.giveUp(now, s.run, fmt.Errorf("%w: %s", ErrLost, why))
	}
	s.owned, s.highest, s.releaseAt, s.unrenewedSince = term, max(s.highest, term), 0, 0
	if term != 0 && term < s.highest { // Rule 12.
		s.givenUp = max(s.givenUp, term)
		m.Backoff.add(now, fmt.Sprintf("refused term %d after term %d: the cluster may have lost data", term, s.highest))
		m.warn(m.Backoff.reason)
		m.beatSoon()
	}
}

func (m *Machine) releaseRequested(now Time, request *pb.ReleaseRequested) {
	s, term := m.slot(request.SlotTerm.GetSlot()), request.SlotTerm.GetTerm()
	if term < s.highest || term <= s.givenUp {
		return
	}
	why := cmp.Or(request.Reason, "the nodes have asked for the slot")
	m.releaseTimeout = request.Timeout.AsDuration()
	m.setOwned(now, s, term, why)
	s.givenUp = term
	if s.run != nil {
		s.run.requested = fmt.Errorf("%w: %s", ErrLost, why)
	}
}

func (m *Machine) end(now Time, why string, needsClose bool) {
	for _, s := range m.slots {
		m.setOwned(now, s, 0, why)
	}
	if needsClose {
		m.closing = m.id
	}
	m.ended = append(m.ended[max(0, len(m.ended)-15):], string(m.id))
	m.session, m.openAt, m.repeatAt = session{releaseTimeout: m.releaseTimeout}, 0, 0
}

// expire stops work at its margin (rule 15), and gives its term up at the deadline (rule 5).
func (m *Machine) expire(now Time, s *slot) {
	if r := s.run; r != nil && r.Cause == nil && m.due(now, r.deadline-r.margin) {
		m.stop(now, r, errExpired)
		s.suspended, r.timeoutFrom = r, max(now, r.deadline)
	}
	if r := s.suspended; r != nil && m.due(now, m.deadline) {
		s.givenUp, s.suspended, s.unrenewedSince = max(s.givenUp, r.Term), nil, m.deadline-m.length
		if m.deadline-m.steppedAt >= (m.length-m.interval)/2 && m.steppedAt < m.deadline-m.margin {
			m.out.Stalled, m.out.Stall = r, now-m.steppedAt
		}
	}
}

func (m *Machine) giveUp(now Time, r *Run, cause error) {
	if s := m.slots[r.Slot]; r.Cause == nil {
		s.givenUp = max(s.givenUp, r.Term) // Rule 6.
		m.stop(now, r, cause)
	}
}

func (m *Machine) stop(now Time, r *Run, cause error) {
	r.Cause, r.timeoutFrom = cause, now
	if now >= r.exitAt() {
		r.graceEnd = now + r.margin
	}
	m.out.Stop = append(m.out.Stop, r)
}

// beatSoon keeps a gap, because nodes delay heartbeats that are too frequent.
func (m *Machine) beatSoon() { m.beatAt = min(m.beatAt, m.lastBeat+50*time.Millisecond) }

// Ready records that callers may be sent to the work.
func (m *Machine) Ready(r *Run) {
	if !r.ready {
		r.ready = true
		m.beatSoon()
	}
}

// Stopped records that the work has returned. The result is why it had to, or nil if it did not.
func (m *Machine) Stopped(now Time, r *Run) error {
	m.expire(now, m.slots[r.Slot])
	cause := r.Cause
	m.giveUp(now, r, errLeaving)
	m.slots[r.Slot].run = nil
	m.running--
	return cause
}

// Fail leaves because work has failed. Call it after Stopped.
func (m *Machine) Fail(now Time, r *Run, reason string) {
	m.Backoff.add(now, reason)
	m.failed, m.beatAt = r, 0
	m.Leave(now, false)
}

// Leave stops all work and then closes the session. With drain, it first waits for the routers.
func (m *Machine) Leave(now Time, drain bool) {
	m.drains = drain && (m.drains || m.leftAt == 0)
	m.leftAt = cmp.Or(m.leftAt, now)
}

// Resend makes everything that is unanswered due, for another stream.
func (m *Machine) Resend() {
	m.beatAt, m.repeatAt = 0, 0
	if m.Opening() {
		m.openAt = 0
	}
	for _, s := range m.slots {
		s.releaseAt = 0
	}
}
