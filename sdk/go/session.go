package coord

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"coord.invalid/coord/internal/lease"
	"coord.invalid/coord/internal/pb"
)

const (
	exitStatus   = 70
	closeWait    = 1500 * time.Millisecond // How long the caller waits for the confirmation of Close.
	closeRetries = time.Minute             // How long Close is repeated in the background.
	pollInterval = 50 * time.Millisecond   // Go's timers count neither a suspend nor a pause.
)

// A session carries out the decisions of a lease.Machine, for one call of Run or WithLock.
type session struct {
	client       *Client
	open         *pb.Open
	work         Work
	parent       context.Context // Of the work's context.
	readyAtStart bool
	lockWork     chan func() // Passes a lock's work to the calling goroutine. nil for a member.
	wake         chan struct{}

	// mu guards the rest. Its holder never blocks, and reads the clock only after locking, so that
	// the machine and Grant.Valid see times in order.
	mu      sync.Mutex
	machine *lease.Machine
	cancels map[*lease.Run]context.CancelCauseFunc
	streams
	joined, leaving bool
	aborted         bool       // The session ends without Close, as after work that did not return.
	reportAt        lease.Time // When to log that Open is refused. 0 while it is not.
	result          error
}

func (s *session) isLock() bool { return s.lockWork != nil }

func (s *session) run(ctx context.Context, margin time.Duration, open *pb.Open) error {
	c := s.client
	if margin < 0 || s.work == nil {
		return fmt.Errorf("%w: work must not be nil, nor StopMargin negative", errInvalid)
	}
	open.Incarnation = fmt.Sprintf("%s pid %d (Go, %.12s)", hostName(), os.Getpid(), rand.Text())
	open.HostClock, open.RandomRequestId = c.config.HostClock, true
	if _, err := proto.Marshal(open); err != nil {
		return fmt.Errorf("%w: %v", errInvalid, err)
	}
	c.mu.Lock()
	if c.accepting.Err() != nil {
		c.mu.Unlock()
		return ErrClosed
	}
	c.calls.Add(1)
	c.mu.Unlock()
	defer c.calls.Done()
	unlessRegular := func(err error) error { // A member is meant to end with its context.
		if !s.isLock() && ctx.Err() != nil && context.Cause(ctx) != ErrClosed {
			return nil
		}
		return err
	}
	if err := c.identify(ctx); err != nil {
		return unlessRegular(err)
	}
	s.open, s.machine = open, lease.New(open, margin, rand.Text)
	s.wake, s.cancels = make(chan struct{}, 1), map[*lease.Run]context.CancelCauseFunc{}
	defer context.AfterFunc(ctx, func() {
		s.update(func(now lease.Time) {
			if !s.leaving && (!s.isLock() || len(s.cancels) == 0) {
				s.leave(now, !s.isLock(), unlessRegular(s.failures.explain(ctx)))
			}
		})
	})()
	result := make(chan error, 1)
	go s.loop(result)
	for {
		select {
		case work := <-s.lockWork:
			work()
		case err := <-result:
			return err
		}
	}
}

// update changes the state, and has the loop act on it.
func (s *session) update(change func(now lease.Time)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(s.client.clock.Now())
	notify(s.wake)
}

func (s *session) leave(now lease.Time, drain bool, err error) {
	s.leaving, s.result = true, cmp.Or(s.result, err)
	s.machine.Leave(now, drain)
	if s.machine.Opening() {
		s.await(now)
	}
}

func (s *session) loop(result chan<- error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.keepOnly(nil)
	finish := sync.OnceFunc(func() { result <- s.result })
	defer finish()
	warn := sync.OnceFunc(func() {
		s.log(slog.LevelWarn, "no node has confirmed the release, so others may have to wait for the lease", nil)
	})
	for leftAt := lease.Time(0); s.client.alive.Err() == nil; {
		now := s.client.clock.Now()
		s.attemptIfDue(now)
		out := s.machine.Step(now)
		s.directWork(out)
		if out.Done || out.Left && s.aborted {
			return
		}
		s.send(now, out)
		wake := min(out.Wake, s.attemptAt, now+time.Second)
		if out.Left || len(s.cancels) > 0 {
			wake = min(wake, now+pollInterval)
		}
		if out.Left {
			if leftAt = cmp.Or(leftAt, now); now > leftAt+closeWait {
				warn()
				finish()
			}
			if now > leftAt+closeRetries || !s.connected {
				return
			}
		}
		s.mu.Unlock()
		select {
		case <-s.wake:
		case <-time.After(wake - s.client.clock.Now()):
		}
		s.mu.Lock()
	}
}

func (s *session) directWork(out lease.Output) {
	if run := out.Overdue; run != nil {
		time.AfterFunc(5*time.Millisecond, func() { os.Exit(exitStatus) }) // The logger may block.
		s.client.config.Logger.Error("coord: exiting, because the work has not stopped in time: make it return sooner, or raise StopMargin, the lease or release_timeout",
			"group", s.open.Group, "term", strconv.FormatUint(run.Term, 10), "cause", run.Cause)
		os.Exit(exitStatus)
	}
	for _, run := range out.Stop {
		if cancel := s.cancels[run]; cancel != nil {
			cancel(run.Cause)
			s.log(slog.LevelInfo, "stopping the work", run, "cause", run.Cause)
		}
	}
	for _, run := range out.Start {
		ctx, cancel := context.WithCancelCause(s.parent)
		s.cancels[run] = cancel
		if s.isLock() {
			s.lockWork <- func() { s.perform(ctx, run) } // A lock is granted only once.
		} else {
			s.log(slog.LevelInfo, "starting the work", run)
			go s.perform(ctx, run)
		}
	}
	for _, text := range out.Warnings {
		s.log(slog.LevelWarn, text, nil)
	}
}

func (s *session) perform(ctx context.Context, run *lease.Run) {
	grant, err := &Grant{s, run}, errAborted
	defer func() {
		if !s.isLock() {
			if value := recover(); value != nil {
				panic(value) // If Run returned first, the program could exit without printing it.
			}
		}
		s.update(func(now lease.Time) { s.stopped(now, run, err) })
	}()
	if s.readyAtStart {
		grant.Ready()
	}
	if grant.Valid() {
		err = s.work(ctx, grant)
	} else {
		err = new(failures).explain(s.parent)
	}
}

func (s *session) stopped(now lease.Time, run *lease.Run, err error) {
	lost := s.machine.Stopped(now, run)
	s.cancels[run](lost)
	delete(s.cancels, run)
	s.aborted = s.aborted || err == errAborted
	switch {
	case lost == nil || s.aborted || s.isLock() && errors.Is(err, lost):
		s.leave(now, false, err)
	case s.isLock():
		s.leave(now, false, errors.Join(lost, err))
	case err == nil || errors.Is(err, context.Canceled) || errors.Is(err, ErrLost):
	case s.leaving:
		s.result = cmp.Or(s.result, err)
	default:
		s.log(slog.LevelWarn, "the work failed while it stopped", run, "error", err)
	}
}

func (s *session) receive(now lease.Time, l *link, response *pb.SessionResponse) {
	if !s.machine.Receive(now, response) {
		return
	}
	if failed := response.GetOpenFailed(); failed != nil {
		s.openFailed(now, l, failed)
		return
	}
	s.answered(l)
	if opened := response.GetOpened(); opened != nil {
		s.joined, s.reportAt = true, 0
		if !s.isLock() {
			s.log(slog.LevelInfo, "joined the group", nil, "lease", opened.Lease.AsDuration())
		} else if !opened.Lock || s.open.MinHold != nil && !opened.HasMinHold {
			s.leave(now, false, fmt.Errorf("coord: upgrade all nodes for this lock: %w", errors.ErrUnsupported))
		}
	}
	s.client.cluster.stayFor(s.machine.Deadline() - now)
}

func (s *session) openFailed(now lease.Time, l *link, failed *pb.OpenFailed) {
	err := nodeError(failed.Reason, failed.Message, failed.Metadata)
	if lease.Undecided(failed) {
		s.failed(now, l, err)
		return
	}
	s.attemptAt, s.attempts, s.failures = lease.Never, 0, failures{last: err}
	switch {
	case s.leaving || failed.Reason == "SESSION_LOST":
	case failed.Reason != "ALREADY_EXISTS" && (s.isLock() || !s.joined):
		s.leave(now, false, err)
	case s.reportAt == 0: // After a crash, the member's own session has the ID for one more lease.
		ms, _ := strconv.Atoi(failed.Metadata["lease_ms"])
		s.reportAt = now + time.Duration(ms)*time.Millisecond
	case now > s.reportAt:
		s.reportAt = now + 30*time.Second
		s.log(slog.LevelError, "cannot join the group, and keeps trying", nil, "error", err)
	}
}

func (s *session) log(level slog.Level, message string, run *lease.Run, args ...any) {
	about := []any{"group", s.open.Group, "member", s.open.Member}
	if run != nil { // Readers of JSON would round a term that is a number.
		about = append(about, "slot", run.Slot, "term", strconv.FormatUint(run.Term, 10))
	}
	s.client.log(level, message, append(about, args...)...)
}
