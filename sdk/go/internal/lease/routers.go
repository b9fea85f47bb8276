package lease

import (
	"time"

	"coord.invalid/coord/internal/pb"
)

// A withdrawal takes the member out of the targets of routers that spread callers.
type withdrawal struct {
	run   *Run // It ends with this work. nil: it ends with the session.
	until Time // The end of the wait for the routers.
}

// stopAsPlanned gives up terms because the member leaves or the nodes ask for them, once no router
// needs the work any more. No wait delays the stop at the end of a lease.
func (m *Machine) stopAsPlanned(now Time) {
	if w := m.withdrawal; w != nil && w.run != nil && m.slots[w.run.Slot].run != w.run {
		m.withdrawal = nil
	}
	var held []*Run
	for _, s := range m.slots {
		if s.run != nil && s.run.Cause == nil {
			held = append(held, s.run)
		}
	}
	if m.drains {
		blocksGroup := len(held) == 0 && len(m.roles.GetOwned()) > 0
		m.drains = !blocksGroup && (m.handsOver(now) || m.withdraws(now, nil))
	}
	left := len(held)
	for _, r := range held {
		switch {
		case m.drains:
		case m.leftAt != 0:
			m.giveUp(now, r, errLeaving)
		case r.requested == nil:
		case left == 1 && m.roles.GetSlotCount() > 1 && m.withdraws(now, r):
		default:
			m.giveUp(now, r, r.requested)
			left--
		}
	}
}

// handsOver reports whether a leaving owner of slot 0 still waits for the request to release it.
func (m *Machine) handsOver(now Time) bool {
	r, timeout := m.slot(0).run, m.roles.GetDrainTimeout().AsDuration()
	return r != nil && r.ready && r.Cause == nil && r.requested == nil && timeout > 0 &&
		m.hasTime(now) && !m.due(now, m.leftAt+timeout+m.prepareTimeout+time.Second)
}

// withdraws begins a withdrawal if the group has routers, and reports whether to wait for them.
func (m *Machine) withdraws(now Time, r *Run) bool {
	timeout := m.roles.GetRequestTimeout().AsDuration()
	if timeout == 0 || !m.hasTime(now) {
		return false
	}
	if m.withdrawal == nil {
		m.withdrawal, m.repeatAt = &withdrawal{until: now + timeout + 2*time.Second}, 0
	}
	m.withdrawal.run = r
	return !m.due(now, m.withdrawal.until)
}

func (w *withdrawal) term() uint64 {
	if w.run == nil {
		return 0
	}
	return w.run.Term
}

// Drained records that the answer to the request gives no reason to wait.
func (m *Machine) Drained(request *pb.WithdrawRequest) {
	if w := m.withdrawal; w != nil && m.isCurrent(request.SessionId) && request.Term == w.term() {
		w.until = 0
	}
}

func (m *Machine) informRouters(now Time) {
	term, w := m.slot(0).owned, m.withdrawal
	prepared := term != 0 && m.roles.GetPrepareTimeout() != nil // There is nothing to prepare.
	leaving := !prepared && m.drains && m.handsOver(now)
	if !prepared && !leaving && w == nil || !m.every(now, &m.repeatAt, repeatInterval) {
		return
	}
	if prepared || leaving {
		handover := &pb.Handover{SessionId: m.id, Term: term, Leaving: leaving, Prepared: prepared}
		m.send(&pb.SessionRequest{Kind: &pb.SessionRequest_Handover{Handover: handover}})
	}
	if w != nil {
		m.out.Withdraw = &pb.WithdrawRequest{SessionId: m.id, Term: w.term(), Stopping: now >= w.until}
	}
}
