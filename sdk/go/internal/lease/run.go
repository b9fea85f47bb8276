package lease

import (
	"cmp"
	"time"
)

// A Run is the work under one term, from its start until it has returned.
type Run struct {
	Session []byte
	Slot    uint32
	Term    uint64
	Cause   error // Why the work has to stop; nil while it may go on. It is set only once.
	Urgency Urgency

	deadline    Time          // The successor may start then.
	margin      time.Duration // That of the session which got the term.
	revoked     bool          // The session has lost the slot, so renewals do not move the deadline.
	requested   error         // The nodes have asked for the slot.
	timeoutFrom Time          // When the release timeout begins.
	graceEnd    Time          // Set if the process did not run between the time to stop and the deadline.
	ready       bool
	takenIn     uint64 // The first heartbeat that reported it as ready, or 0.
}

// Urgency says how soon work that has to stop will end the process. A renewal can lower it.
type Urgency int

const (
	NotUrgent Urgency = iota
	Urgent            // At most a stop margin is left.
	Critical          // A third of that is left.
)

// Valid reports whether a piece of work may begin (rules 1 and 15).
func (r *Run) Valid(now Time) bool { return r.Cause == nil && now < r.deadline-r.margin }

// Deadline returns when the successor may start.
func (r *Run) Deadline() Time { return r.deadline }

// exitAt leaves the process time to end before the deadline.
func (r *Run) exitAt() Time { return r.deadline - r.margin/15 }

// superviseStop applies rule 13 to work that has to stop.
func (m *Machine) superviseStop(now Time, r *Run) {
	exitAt, timeout := max(r.exitAt(), r.graceEnd), cmp.Or(m.releaseTimeout, 10*time.Second)
	period := r.margin
	// A lock whose session has survived an outage keeps others out for as long as it is renewed.
	keepsLock := m.open.Lock != 0 && r.Cause == errExpired && !r.revoked && r.requested == nil
	if keepsLock {
		r.timeoutFrom = r.deadline
	} else if r.timeoutFrom+timeout < exitAt {
		exitAt, period = r.timeoutFrom+timeout, min(period, timeout/2)
	}
	urgency := NotUrgent
	for _, at := range []Time{exitAt - period, exitAt - period/3} {
		if m.due(now, at) {
			urgency++
		}
	}
	if urgency != r.Urgency {
		r.Urgency, m.out.Urgencies = urgency, append(m.out.Urgencies, r)
	}
	if m.due(now, exitAt) {
		m.out.Overdue = r
	}
}
