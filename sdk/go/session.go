package coord

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"strconv"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"coord.invalid/coord/internal/lease"
	"coord.invalid/coord/internal/pb"
)

const (
	maxReleasing = 4096                    // Further sessions of a client repeat Close only for closeWait.
	briefWait    = 100 * time.Millisecond  // In place of closeWait, for a caller that has given up.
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
	caller       context.Context // That of Run. Work that ends with it has not failed.
	readyAtStart bool
	lockWork     chan func() // Passes a lock's work to the calling goroutine. nil for a member.
	wake         chan struct{}
	done         chan struct{}  // Closed when the loop has ended. nil if it never began.
	reports      sync.WaitGroup // Each report of a stall delays that briefly, since the program may exit next.
	began        bool           // The lock was granted. Only the calling goroutine uses it.

	// mu guards the rest. Its holder never blocks, and reads the clock only after locking, so that
	// the machine and Grant.Valid see times in order.
	mu      sync.Mutex
	machine *lease.Machine
	workers map[*lease.Run]*worker
	streams
	joined, leaving bool
	aborted         bool       // The session ends without Close, as after work that did not return.
	lostAnswer      bool       // An earlier request of this lock may have been granted.
	reportAt        lease.Time // When to log that Open is refused. 0 while it is not.
	result          error
}

func (s *session) isLock() bool { return s.lockWork != nil }

// run returns when no work runs or will start. The release goes on: see awaitRelease.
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
	backoff := c.backoffs[[2]string{open.Group, open.Member}]
	c.mu.Unlock()
	defer c.calls.Done()
	resultOf := func(err error, queued bool) error {
		if s.isLock() {
			return explainTimeout(err, queued)
		}
		// A member is meant to end with its context.
		if cause := context.Cause(ctx); cause != nil && cause != ErrClosed && cause != errInterrupted {
			return nil
		}
		return err
	}
	if err := c.identify(ctx); err != nil {
		return resultOf(err, false)
	}
	s.open, s.machine = open, lease.New(open, margin, rand.Text)
	s.wake, s.workers = make(chan struct{}, 1), map[*lease.Run]*worker{}
	s.done, s.machine.Backoff = make(chan struct{}), backoff
	defer context.AfterFunc(ctx, func() {
		s.update(func(now lease.Time) {
			if !s.leaving && (!s.isLock() || len(s.workers) == 0) {
				s.leave(now, !s.isLock(), resultOf(s.failures.explain(ctx), s.machine.Queued(now)))
			}
		})
	})()
	result := make(chan error, 1)
	go s.loop(result)
	defer func() { <-result }() // In a panic too, Close must find the session among those that release.
	select {
	case work := <-s.lockWork:
		s.began = true
		work()
		return <-result
	case err := <-result:
		return err
	}
}

// awaitRelease waits for the nodes' confirmation, so that the caller's next use finds the lock free.
// It waits briefly even after ctx has ended, since the program may exit next.
func (s *session) awaitRelease(ctx context.Context, limit time.Duration) {
	if s.done == nil {
		return
	}
	waiting, end := interruptible(context.Background(), lease.Urgent, lease.Urgent)
	defer end()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(briefWait, end) })()
	select {
	case <-s.done:
	case <-waiting.Done():
	case <-time.After(limit):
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

// beginRelease returns for how long to repeat the release.
func (s *session) beginRelease(now lease.Time) time.Duration {
	c := s.client
	c.mu.Lock()
	defer c.mu.Unlock()
	c.backoffs[[2]string{s.open.Group, s.open.Member}] = s.machine.Backoff
	maps.DeleteFunc(c.backoffs, func(_ [2]string, b lease.Backoff) bool { return b.Over(now) })
	if c.releasing[s] = time.Now(); len(c.releasing) > maxReleasing {
		return closeWait
	}
	return closeRetries
}

func (s *session) endRelease() {
	s.reports.Wait()
	close(s.done)
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	delete(s.client.releasing, s)
}

// loop runs until the release is over. Client.Close cannot end it before it has sent the result.
func (s *session) loop(result chan<- error) {
	defer s.endRelease()
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.keepOnly(nil)
	warn := sync.OnceFunc(func() {
		s.log(slog.LevelWarn, "no node has confirmed the release, so others may have to wait for the lease", nil)
	})
	for leftAt, endAt := lease.Time(0), lease.Never; s.client.alive.Err() == nil; {
		now := s.client.clock.Now()
		s.attemptIfDue(now)
		s.machine.WallOffset = time.Duration(time.Now().UnixNano()) - now
		out := s.machine.Step(now)
		s.directWork(out)
		if out.Left && leftAt == 0 {
			leftAt, endAt = now, now+s.beginRelease(now)
			result <- s.result
			close(result)
		}
		if out.Done || now > endAt || out.Left && (s.aborted || !s.connected) {
			return
		}
		s.send(now, out)
		wake := min(out.Wake, s.attemptAt, now+time.Second)
		if len(s.workers) > 0 {
			wake = min(wake, now+pollInterval)
		}
		if out.Left && now >= leftAt+time.Second {
			warn()
		}
		s.mu.Unlock()
		select {
		case <-s.wake:
		case <-time.After(wake - s.client.clock.Now()):
		}
		s.mu.Lock()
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
		} else if got := opened.Lease.AsDuration(); got < s.open.Lease.AsDuration().Truncate(time.Millisecond) {
			s.log(slog.LevelWarn, "the lock's Lease does not apply: set the lease of its permanent group", nil, "lease", got)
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
	holder := failed.Metadata["holder"]
	s.lostAnswer = s.lostAnswer || s.joined || failed.Reason == "SESSION_LOST" || failed.Reason == "ALREADY_EXISTS"
	switch {
	case s.leaving || failed.Reason == "SESSION_LOST" || holder == s.open.Member:
	case errors.Is(err, ErrLocked) && holder == "" && s.lostAnswer: // ErrLocked would mean that another host does the job.
		s.leave(now, false, fmt.Errorf("%w: the lock was granted, but the answer was lost, and it is still blocked: see `coordctl explain %s`", ErrUnavailable, s.open.Group))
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
