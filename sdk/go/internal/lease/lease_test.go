package lease

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"coord.invalid/coord/internal/pb"
)

const (
	ms    = time.Millisecond
	start = time.Hour
)

// An event happens to a member whose work, if any, is r.
type event func(m *Machine, now Time, r *Run)

func message(response *pb.SessionResponse) event {
	return func(m *Machine, now Time, _ *Run) { m.Receive(now, response) }
}

func tick(*Machine, Time, *Run)            {}
func stopped(m *Machine, now Time, r *Run) { m.Stopped(now, r) }
func ready(m *Machine, _ Time, r *Run)     { m.Ready(r) }
func leave(m *Machine, now Time, _ *Run)   { m.Leave(now, true) }
func resend(m *Machine, _ Time, _ *Run)    { m.Resend() }

func fail(m *Machine, now Time, r *Run) { m.Stopped(now, r); m.Fail(now, r, "failed") }

func drained(term uint64) event {
	return func(m *Machine, _ Time, _ *Run) { m.Drained(&pb.WithdrawRequest{SessionId: m.id, Term: term}) }
}

func opened(id string) event {
	return message(&pb.SessionResponse{Kind: &pb.SessionResponse_Opened{Opened: &pb.Opened{SessionId: []byte(id),
		Lease: durationpb.New(3000 * ms), Heartbeat: durationpb.New(1000 * ms), MaxClockDriftPpm: 10_000}}})
}

func refused(request, reason string) event {
	return message(&pb.SessionResponse{Kind: &pb.SessionResponse_OpenFailed{OpenFailed: &pb.OpenFailed{RequestId: request, Reason: reason}}})
}

func ack(id string, sequence uint64) event { return ackAt(id, sequence, 1000) }

func ackAt(id string, sequence, index uint64) event {
	return message(&pb.SessionResponse{Header: &pb.ResponseHeader{AppliedIndex: index},
		Kind: &pb.SessionResponse_Acks{Acks: &pb.Acks{Acks: []*pb.Ack{{SessionId: []byte(id), Sequence: sequence}}}}})
}

func roles(id string, index, term uint64, changes ...func(*pb.Roles)) event {
	list := &pb.Roles{SessionId: []byte(id), Index: index}
	if term != 0 {
		list.Owned = []*pb.SlotTerm{{Term: term}}
	}
	for _, change := range changes {
		change(list)
	}
	return message(&pb.SessionResponse{Kind: &pb.SessionResponse_Roles{Roles: list}})
}

func routed(r *pb.Roles) {
	r.DrainTimeout, r.RequestTimeout = durationpb.New(time.Minute), durationpb.New(time.Minute)
}

func request(id string, term uint64) event {
	return message(&pb.SessionResponse{Kind: &pb.SessionResponse_ReleaseRequested{ReleaseRequested: &pb.ReleaseRequested{
		SessionId: []byte(id), SlotTerm: &pb.SlotTerm{Term: term}, Timeout: durationpb.New(3500 * ms)}}})
}

func closed(id, cause string) event {
	return message(&pb.SessionResponse{Kind: &pb.SessionResponse_Closed{Closed: &pb.Closed{SessionId: []byte(id), Cause: cause}}})
}

func describe(out Output) string {
	var parts []string
	add := func(applies bool, values ...any) {
		if applies {
			parts = append(parts, fmt.Sprint(values...))
		}
	}
	add(out.Overdue != nil, "exit")
	add(out.Stop != nil, "stop")
	for _, r := range out.Start {
		add(true, "start ", r.Term)
	}
	for _, sent := range out.Send {
		add(sent.GetOpen() != nil, "open ", sent.GetOpen().GetRequestId())
		add(sent.GetOpen().GetWithdrawn(), "withdrawn")
		for _, beat := range sent.GetBeats().GetBeats() {
			add(true, "beat ", beat.Sequence)
			add(beat.Taken != nil, "taken")
			add(beat.Health == pb.Health_HEALTH_FAILED, "failed")
		}
		for _, one := range sent.GetReleased().GetSlotTerms() {
			add(true, "released ", one.Term)
		}
		add(sent.GetReleased().GetUnrenewedFor() != nil, "unrenewed ", sent.GetReleased().GetUnrenewedFor().AsDuration())
		add(sent.GetClose() != nil, "close")
		add(sent.GetHandover().GetLeaving(), "handover")
		add(sent.GetHandover().GetPrepared(), "prepared")
	}
	add(out.Withdraw != nil, "withdraw")
	add(out.Done, "done")
	return strings.Join(parts, ", ")
}

func newMachine(margin time.Duration) *Machine {
	requests := 0
	return New(&pb.Open{}, margin, func() string { requests++; return fmt.Sprint(requests) })
}

type script []struct {
	ms    time.Duration
	event event
	want  string
}

func (s script) play(t *testing.T, m *Machine) {
	var run *Run
	for _, step := range s {
		step.event(m, start+step.ms*ms, run)
		out := m.Step(start + step.ms*ms)
		if got := describe(out); got != step.want {
			t.Fatalf("at %d ms: got %q, want %q", step.ms, got, step.want)
		}
		if out.Start != nil {
			run = out.Start[0]
		}
	}
}

// After this, the work must stop at 2,220 ms, and the deadline is 2,970 ms.
var promotion = script{{0, tick, "open 1"}, {0, opened("a"), "beat 1"}, {0, roles("a", 5, 7), ""}, {400, ack("a", 1), "start 7"}}

func TestPrimary(t *testing.T) {
	for name, s := range map[string]script{
		"the lease counts from sending": {
			{2219, tick, "beat 2"}, {2220, tick, "stop"}, {2919, tick, ""}, {2920, tick, "exit"}},
		"a renewal keeps the term": {
			{1000, tick, "beat 2"}, {2219, ack("a", 2), "beat 3"}, {3218, tick, ""}, {3220, tick, "stop, beat 4"}},
		"a renewal within the margin saves the term": {
			{2000, tick, "beat 2"}, {2220, tick, "stop"}, {2300, stopped, ""}, {2969, ack("a", 2), "start 7"}},
		"but the work starts again only when it has stopped": {
			{2000, tick, "beat 2"}, {2220, ack("a", 2), "stop"}, {2990, stopped, "start 7"}},
		"and not after a request": {
			{2000, tick, "beat 2"}, {2300, stopped, "stop"}, {2400, request("a", 7), "released 7"}, {2500, ack("a", 2), ""}},
		"nor in another session": {
			{2300, stopped, "stop, beat 2"}, {2400, opened("b"), "beat 3"}, {2400, ack("b", 3), ""}, {2400, roles("b", 1, 7), "released 7"}},
		"failed work is released before the session is closed": {
			{500, fail, "stop, beat 2, failed, released 7"}, {510, roles("a", 6, 0), "close"}},
		"a renewal at the deadline is only for later terms": {
			{2000, tick, "beat 2"}, {2300, stopped, "stop"}, {2970, ack("a", 2), "released 7, unrenewed 2.97s"},
			{2990, roles("a", 6, 7), ""}, {2990, roles("a", 7, 1<<60+1), "start 1152921504606846977"}},
		"other messages are ignored": {
			{1000, roles("a", 4, 0), "beat 2"}, {1000, roles("b", 9, 0), ""}, {1000, request("a", 6), ""},
			{1000, request("b", 7), ""}, {1000, closed("b", ""), ""}, {1000, opened("a"), ""},
			{1000, ack("b", 2), ""}, {1000, ack("a", 3), ""}, {2220, tick, "stop, beat 3"}},
		"work has one margin after a freeze": {
			{9000, tick, "stop, beat 2"}, {9749, closed("a", "expired"), ""}, {9750, tick, "exit"}},
		"a release follows the work and is repeated": {
			{500, request("a", 7), "stop"}, {1000, tick, "beat 2"}, {1000, stopped, "released 7"},
			{2000, tick, "beat 3, released 7"}, {3000, roles("a", 6, 0), "beat 4"}},
		"the release timeout ends stuck work": {
			{500, request("a", 7), "stop"}, {2000, tick, "beat 2"}, {2000, ack("a", 2), ""}, {3999, tick, "beat 3"}, {4000, tick, "exit"}},
		"renewals give no time for a lost slot": {
			{2000, roles("a", 6, 0), "stop, beat 2"}, {2000, ack("a", 2), ""}, {2920, tick, "exit"}},
		"the next term waits for the work": {
			{500, roles("a", 6, 8), "stop"}, {600, stopped, "start 8"}},
		"so does its release": {
			{500, request("a", 8), "stop"}, {600, stopped, "released 8"}},
		"a lower term is refused in a later session": {
			{500, closed("a", "expired"), "stop"}, {500, stopped, "open 2"}, {500, opened("a"), ""}, {500, opened("b"), "beat 2"},
			{500, ack("b", 2), ""}, {600, roles("b", 1, 6), "beat 3, failed, released 6"}},
		"a new session inherits no lease": {
			{500, opened("b"), "stop, beat 2"}, {500, stopped, ""}, {500, roles("b", 1, 8), ""}, {500, ack("b", 2), "start 8"}},
		"a rollback replaces the session": {
			{1000, tick, "beat 2"}, {1000, ackAt("a", 2, 4), "stop"}, {1000, stopped, "close"}, {1000, closed("a", "closed"), "open 2"}},
		"readiness is repeated until acknowledged": {
			{500, ready, "beat 2, taken"}, {600, resend, "beat 3, taken"}, {1600, ack("a", 2), "beat 4"}},
		"readiness is repeated after a vouched heartbeat": {
			{500, ready, "beat 2, taken"}, {1500, ackAt("a", 2, 0), "beat 3, taken"}},
		"leaving closes after the work": {
			{500, leave, "stop"}, {1000, tick, "beat 2"}, {1100, stopped, "close"}, {1300, tick, "close"}, {1300, closed("a", "closed"), "done"}},
		"leaving waits for routers": {
			{500, ready, "beat 2, taken"}, {500, roles("a", 6, 7, routed), ""}, {500, leave, "handover"}, {700, tick, "handover"},
			{800, request("a", 7), "withdraw"}, {850, drained(0), "stop"}, {900, stopped, "close"}},
		"but not when the lease is at risk": {
			{500, ready, "beat 2, taken"}, {500, roles("a", 6, 7, routed), ""}, {500, leave, "handover"}, {1980, tick, "stop, beat 3"}},
		"the last of several slots waits for routers": {
			{500, roles("a", 6, 7, routed, func(r *pb.Roles) { r.SlotCount = 2 }), ""},
			{500, request("a", 7), "withdraw"}, {550, drained(7), "stop"}, {900, stopped, "released 7"}},
		"there is nothing to prepare": {
			{500, roles("a", 6, 7, func(r *pb.Roles) { r.PrepareTimeout = durationpb.New(time.Minute) }), "prepared"}},
	} {
		t.Run(name, func(t *testing.T) { append(promotion, s...).play(t, newMachine(0)) })
	}
}

func TestRequestIDChangesOnlyWhenDecided(t *testing.T) {
	script{{0, tick, "open 1"}, {0, refused("1", "OUTCOME_UNKNOWN"), ""}, {0, resend, "open 1"},
		{0, refused("1", "SESSION_LOST"), "open 2"}, {0, refused("1", "SESSION_LOST"), ""},
		{0, refused("2", "ALREADY_EXISTS"), ""}, {500, tick, "open 3"},
		{500, leave, ""}, {999, resend, "open 3, withdrawn"}, {999, opened("a"), "close"}}.play(t, newMachine(0))
}

func TestAnOutageDoesNotUseUpTheReleaseTimeout(t *testing.T) {
	short := roles("a", 6, 7, func(r *pb.Roles) { r.ReleaseTimeout = durationpb.New(100 * ms) })
	for mode, want := range map[pb.LockMode]string{0: "exit, beat 3", pb.LockMode_LOCK_MODE_WAIT: "beat 3"} {
		m := newMachine(0)
		m.open.Lock = mode
		append(promotion, script{{2000, short, "beat 2"}, {2220, tick, "stop"}, {2900, ack("a", 2), ""},
			{3070, tick, want}, {4920, tick, "exit, beat 4"}}...).play(t, m)
	}
}

func TestAFailureDelaysTheNextTerm(t *testing.T) {
	m := newMachine(0)
	m.Backoff.add(start, "failed")
	script{{0, tick, "open 1"}, {0, opened("a"), "beat 1, failed"}, {0, roles("a", 5, 7), ""},
		{499, ack("a", 1), ""}, {500, tick, "start 7, beat 2"}}.play(t, m)
}

func TestMarginIsAtMostHalfOfTheLease(t *testing.T) {
	append(promotion, script{{667, tick, "beat 2"}, {1469, tick, "beat 3"}, {1470, tick, "stop"}}...).play(t, newMachine(time.Hour))
}

func TestEveryNodeIsTriedBeforeTheWorkMustStop(t *testing.T) {
	for _, margin := range []time.Duration{0, ms, time.Hour} {
		for _, nodes := range []int{3, 5, 7} {
			m := newMachine(margin)
			promotion.play(t, m)
			now := start + m.interval
			for attempts := range nodes {
				now += m.Patience(now, attempts, nodes)
			}
			if !m.slots[0].run.Valid(now) || m.Patience(m.deadline, nodes, nodes) != 4*time.Second {
				t.Errorf("margin %v, %d nodes: the last attempt is at %v", margin, nodes, now-start)
			}
		}
	}
}

// The machine gets messages in any order, and is woken only when it asks for that.
func TestRandomEventsNeverLetWorkOutlastItsLease(t *testing.T) {
	starts := 0
	for seed := range uint64(300) {
		random, m, now := rand.New(rand.NewPCG(seed, 0)), newMachine(0), start
		var run *Run
		var lastTerm uint64
		var runSession string
		var lost bool // The last term must not start again.
		sentAt, deadlines := map[string]Time{}, map[string]Time{}
		for i := range uint64(300) {
			id, term, sequence := fmt.Sprint((i+random.Uint64N(9))/60), i/9+random.Uint64N(3), m.sequence-random.Uint64N(2)
			lost = lost || now >= deadlines[runSession]
			if random.IntN(2) == 0 {
				ack(id, sequence)(m, now, run)
				deadlines[id] = max(deadlines[id], sentAt[fmt.Sprint(id, "/", sequence)]+2970*ms)
			} else if run != nil && run.Cause != nil && random.IntN(2) == 0 {
				m.Stopped(now, run)
				run, lost = nil, lost || run.Cause != errExpired
			} else {
				[]event{opened(id), roles(id, i+random.Uint64N(9), term), request(id, term/2*2), resend, tick}[random.IntN(5)](m, now, run)
			}
			out := m.Step(now)
			for _, r := range out.Start {
				if run != nil || r.Term < lastTerm || r.Term == lastTerm && (lost || runSession != string(m.id)) {
					t.Fatalf("seed %d: term %d starts after %d", seed, r.Term, lastTerm)
				}
				run, runSession, lastTerm, starts, lost = r, string(m.id), r.Term, starts+1, false
			}
			for _, sent := range out.Send {
				lost = lost || sent.GetReleased() != nil
				if sent.GetBeats() != nil {
					sentAt[fmt.Sprint(string(m.id), "/", m.sequence)] = now
				} else if run != nil {
					t.Fatalf("seed %d: %v while work runs", seed, sent)
				}
			}
			if left := deadlines[runSession] - now; run != nil && (left <= 0 || run.Cause == nil && left <= 750*ms) {
				t.Fatalf("seed %d: work runs with %v left", seed, left)
			}
			if out.Overdue != nil {
				break
			}
			now = min(out.Wake, now+time.Duration(random.IntN(700))*ms)
		}
	}
	if starts < 300 {
		t.Errorf("only %d terms started", starts)
	}
}

func TestHeartbeatsMoveToTheAdvisedStep(t *testing.T) {
	advice := message(&pb.SessionResponse{Kind: &pb.SessionResponse_Acks{Acks: &pb.Acks{HeartbeatSteps: 1}}})
	for wall, s := range map[time.Duration]script{
		400 * ms: {{1599, tick, ""}, {1600, tick, "beat 3"}, {2599, tick, ""}, {2600, tick, "beat 4"}},
		900 * ms: {{1333, tick, ""}, {1334, tick, "beat 3"}, {2099, tick, ""}, {2100, tick, "beat 4"}},
		999 * ms: {{1999, tick, ""}, {2000, tick, "beat 3"}},
	} {
		m := newMachine(0)
		m.WallOffset = wall
		script{{0, tick, "open 1"}, {0, opened("a"), "beat 1"}, {80, advice, ""}, {1000, tick, "beat 2"}}.play(t, m)
		s.play(t, m)
	}
}
