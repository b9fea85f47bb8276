package coord

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"regexp"
	"sync"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/durationpb"

	"coord.invalid/coord/internal/lease"
	"coord.invalid/coord/internal/pb"
)

// A Lock describes a lock and how to wait for it.
type Lock struct {
	// Name has 1 to 512 bytes of UTF-8, and means the same lock in Python and `coordctl lock`.
	Name string
	// Create makes a temporary group if none has this name.
	Create bool
	// NoWait fails with [ErrLocked] unless the lock is free.
	NoWait bool
	// Timeout limits the wait for the nodes and the lock, but not the work. The error then matches
	// [context.DeadlineExceeded], and [ErrLocked] or [ErrUnavailable]. By default, the nodes have
	// 30 s for their first answer, and the wait for the lock has no limit.
	Timeout time.Duration
	// MinHold keeps others out for this long after the grant, even if the work returns sooner.
	MinHold time.Duration
	// StopMargin is as in [Member].
	StopMargin time.Duration
	// Lease is by default the larger of 15 s and the cluster's lease_default, and at most its
	// lease_max. A longer one outlasts longer outages and gives the work more time to stop, but a
	// crashed holder blocks the lock that long. It needs Create. A permanent group keeps its own.
	Lease time.Duration
}

// WithLock waits for the lock, calls work once in the calling goroutine, releases the lock, and
// returns the work's result. Waiters are served in order. The lock is not reentrant: the goroutine
// that holds it asks again as with NoWait.
//
// If the work is stopped because the lock is lost, moved or deleted, or the client is closed, the
// error also matches [ErrLost], even if work returns nil. The end of ctx cancels the work's context
// too, but the lock stays held until work returns, and the result is the work's own. The release
// then gets 0.1 s.
func (c *Client) WithLock(ctx context.Context, lock Lock, work Work) error {
	if lock.Name == "" || len(lock.Name) > 512 || !utf8.ValidString(lock.Name) {
		return fmt.Errorf("%w: a lock's name must have 1 to 512 bytes of UTF-8", errInvalid)
	}
	if lock.Lease < 0 || lock.MinHold < 0 || lock.Lease > 0 && !lock.Create {
		return fmt.Errorf("%w: Lease needs Create, and neither it nor MinHold may be negative", errInvalid)
	}
	var random [4]byte
	rand.Read(random[:])
	open := &pb.Open{Group: lockGroup(lock.Name), Member: fmt.Sprintf("lock-%s-%d-%x", hostName(), os.Getpid(), random),
		Capacity: 1, Lock: pb.LockMode_LOCK_MODE_WAIT, Create: lock.Create}
	use := lockUse{goroutineID(), c.cluster, open.Group}
	_, nested := lockUses.LoadOrStore(use, nil)
	if !nested {
		defer lockUses.Delete(use)
	}
	if lock.NoWait || nested {
		open.Lock = pb.LockMode_LOCK_MODE_NO_WAIT
	}
	if lock.Lease > 0 {
		open.Lease = durationpb.New(max(lock.Lease, time.Millisecond))
	}
	if lock.MinHold > 0 {
		open.MinHold = durationpb.New(lock.MinHold)
	}
	ctx, unbind := c.bind(ctx)
	defer unbind()
	// Work that has begun may have been detached in order to finish, so it is interrupted last.
	working, endWork := interruptible(ctx, lease.Critical, never)
	defer endWork()
	waiting, endWait := interruptible(working, lease.Urgent, lease.Critical)
	defer endWait()
	waiting, giveUp := context.WithCancelCause(waiting)
	defer giveUp(nil)
	s := &session{client: c, work: work, parent: working, lockWork: make(chan func(), 1)}
	if lock.Timeout != 0 || open.Lock == pb.LockMode_LOCK_MODE_NO_WAIT {
		var cancel context.CancelFunc
		waiting, cancel = context.WithTimeout(waiting, cmp.Or(lock.Timeout, openTimeout))
		defer cancel()
	} else {
		defer time.AfterFunc(openTimeout, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			if !s.joined {
				giveUp(context.DeadlineExceeded)
			}
		}).Stop()
	}
	defer func() { // Also in a panic.
		if s.began {
			s.awaitRelease(ctx, closeWait)
		} else {
			s.awaitRelease(ctx, briefWait)
		}
	}()
	return s.run(waiting, lock.StopMargin, open)
}

const openTimeout = 30 * time.Second

type lockUse struct {
	goroutine string
	cluster   *cluster
	group     string
}

var lockUses sync.Map // Has a lockUse for each call of WithLock that is in progress.

// explainTimeout tells a lock that is held from nodes that do not answer.
func explainTimeout(err error, queued bool) error {
	switch {
	case errors.Is(err, errInterrupted):
		return fmt.Errorf("%w: %w", ErrUnavailable, err)
	case !errors.Is(err, context.DeadlineExceeded):
		return err
	case queued:
		return fmt.Errorf("%w: %w", ErrLocked, err)
	}
	return fmt.Errorf("%w; are more than half of them running? %w", ErrUnavailable, err)
}

var special = regexp.MustCompile(`[^A-Za-z0-9._:-]`)

func lockGroup(name string) string {
	if validName(name) {
		return name
	}
	escaped := special.ReplaceAllStringFunc(name, func(character string) (text string) {
		for _, b := range []byte(character) {
			text += fmt.Sprintf("@%02X", b)
		}
		return text
	})
	if !validName(escaped[:1]) {
		escaped = "0@-" + escaped
	}
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("%.94s@@%x", escaped, sum[:16])
}

var notInHostName = regexp.MustCompile(`[^A-Za-z0-9.-]`)

func hostName() string {
	name, _ := os.Hostname()
	return fmt.Sprintf("%.64s", notInHostName.ReplaceAllString(cmp.Or(name, "unknown"), "-"))
}
