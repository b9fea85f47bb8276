package coord

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"
	"regexp"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/durationpb"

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
	// Timeout limits the wait for the nodes and the lock, but not the work. The error is then
	// [context.DeadlineExceeded]. The default is no limit, or 30 s with NoWait. Leaving the queue
	// takes up to 1.5 s more if a node does not answer.
	Timeout time.Duration
	// MinHold keeps others out for this long after the grant, even if the work returns sooner.
	MinHold time.Duration
	// StopMargin is as in [Member].
	StopMargin time.Duration
}

// WithLock waits for the lock, calls work once in the calling goroutine, releases the lock, and
// returns the work's result. Waiters are served in order. The lock is not reentrant.
//
// If the lock is lost before work returns, the error also matches [ErrLost]. The end of ctx cancels
// the work's context too, but the lock stays held until work returns.
func (c *Client) WithLock(ctx context.Context, lock Lock, work Work) error {
	if lock.Name == "" || len(lock.Name) > 512 || !utf8.ValidString(lock.Name) {
		return fmt.Errorf("%w: a lock's name must have 1 to 512 bytes of UTF-8", errInvalid)
	}
	var random [4]byte
	rand.Read(random[:])
	open := &pb.Open{Group: lockGroup(lock.Name), Member: fmt.Sprintf("lock-%s-%d-%x", hostName(), os.Getpid(), random),
		Capacity: 1, Lock: pb.LockMode_LOCK_MODE_WAIT, Create: lock.Create}
	if lock.NoWait {
		open.Lock, lock.Timeout = pb.LockMode_LOCK_MODE_NO_WAIT, cmp.Or(lock.Timeout, 30*time.Second)
	}
	if lock.MinHold > 0 {
		open.MinHold = durationpb.New(lock.MinHold)
	}
	ctx, unbind := c.bind(ctx)
	defer unbind()
	s := &session{client: c, work: work, parent: ctx, lockWork: make(chan func(), 1)}
	if lock.Timeout != 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, lock.Timeout)
		defer cancel()
	}
	return s.run(ctx, lock.StopMargin, open)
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

func hostName() string {
	name, _ := os.Hostname()
	return fmt.Sprintf("%.64s", special.ReplaceAllString(cmp.Or(name, "unknown"), "-"))
}
