package coord

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"coord.invalid/coord/internal/grant"
	"coord.invalid/coord/internal/lease"
)

// A worker is one call of a Work, and the source of its Grant.
type worker struct {
	session   *session
	run       *lease.Run
	cancel    context.CancelCauseFunc
	goroutine string // Set before the work begins. The session's mu guards it.
	closed    bool   // Close had stopped the lock's job when that returned. Only the job's goroutine uses it.
}

func (w *worker) Term() uint64 { return w.run.Term }

func (w *worker) Slot() int { return int(w.run.Slot) }

func (w *worker) Valid() bool {
	w.session.mu.Lock()
	defer w.session.mu.Unlock()
	return w.session.parent.Err() == nil && w.run.Valid(w.session.client.clock.Now())
}

func (w *worker) Ready() { w.session.update(func(lease.Time) { w.session.machine.Ready(w.run) }) }

func (s *session) directWork(out lease.Output) {
	if out.Overdue != nil {
		s.exit(out.Overdue)
	}
	for _, run := range out.Stop {
		if w := s.workers[run]; w != nil {
			w.cancel(run.Cause)
			s.log(slog.LevelInfo, "stopping the work", run, "cause", run.Cause)
		}
	}
	for _, run := range out.Urgencies {
		setUrgency(run, urgentWork{s.workers[run].goroutine, run.Urgency})
	}
	for _, run := range out.Start {
		ctx, cancel := context.WithCancelCause(s.parent)
		w := &worker{session: s, run: run, cancel: cancel}
		if s.workers[run] = w; s.isLock() {
			s.lockWork <- func() { s.perform(ctx, w) } // A lock is granted only once.
		} else {
			s.log(slog.LevelInfo, "starting the work", run)
			go s.perform(ctx, w)
		}
	}
	for _, text := range out.Warnings {
		s.log(slog.LevelWarn, text, nil)
	}
	if out.Stalled != nil {
		s.reports.Add(1)
		go s.reportStall(out.Stalled, out.Stall)
	}
}

func (s *session) reportStall(run *lease.Run, stall time.Duration) {
	done := sync.OnceFunc(s.reports.Done)
	defer done()
	time.AfterFunc(500*time.Millisecond, done)
	reason := fmt.Sprintf("its process stalled for %d ms (the process was stopped or got no CPU)", stall.Milliseconds())
	s.log(slog.LevelError, "the member lost its lease because "+reason+": check the load of this host, or raise the lease", run)
	for attempt := 0; attempt < 5 && s.client.alive.Err() == nil && s.reportLoss(s.client.first(), run, reason) != nil; attempt++ {
		sleep(s.client.alive, time.Second)
	}
}

func (s *session) perform(ctx context.Context, w *worker) {
	err, goroutine := errAborted, goroutineID()
	s.update(func(lease.Time) { w.goroutine = goroutine })
	defer func() {
		if !s.isLock() {
			if value := recover(); value != nil {
				panic(value) // If Run returned first, the program could exit without printing it.
			}
		}
		s.update(func(now lease.Time) { s.stopped(now, w.run, err) })
	}()
	if s.readyAtStart {
		w.Ready()
	}
	if w.Valid() {
		err = s.work(ctx, (*Grant)(grant.New(w)))
		w.closed = s.isLock() && s.client.hasCancelled(s.parent)
	} else {
		err = cmp.Or(new(failures).explain(s.parent), ErrLost)
	}
}

func (s *session) stopped(now lease.Time, run *lease.Run, err error) {
	lost := s.machine.Stopped(now, run)
	w := s.workers[run]
	w.cancel(lost)
	delete(s.workers, run)
	setUrgency(run, urgentWork{})
	switch {
	case s.isLock():
		if lost == nil && context.Cause(s.parent) == errInterrupted {
			lost = fmt.Errorf("%w: %w", ErrLost, errInterrupted)
		}
		if lost == nil && w.closed {
			lost = fmt.Errorf("%w: %w", ErrLost, ErrClosed)
		}
		if lost != nil && !errors.Is(err, lost) {
			err = errors.Join(lost, err)
		}
		s.leave(now, false, err)
	case err == errAborted:
		s.aborted = true
		s.leave(now, false, err)
	case lost == nil:
		if err != nil && !s.leaving && s.caller.Err() == nil {
			s.machine.Fail(now, run, "the work returned an error") // Its text may have secrets.
		}
		s.leave(now, false, err)
	case err == nil || errors.Is(err, context.Canceled) || errors.Is(err, ErrLost):
	case s.leaving:
		s.result = cmp.Or(s.result, err)
	default:
		s.log(slog.LevelWarn, "the work failed while it stopped", run, "error", err)
	}
}
