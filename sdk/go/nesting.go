package coord

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"sync"

	"coord.invalid/coord/internal/lease"
)

// Work may call the SDK with any client and any context, also one that never ends. Such a call must
// not be the reason for an exit, so it is interrupted when the work's time runs out. Only the
// goroutine shows that a call is part of some work, and work may wait for any other goroutine.

var errInterrupted = errors.New("coord: the call was interrupted, because work in this process has to stop")

// A wait is interrupted when work reaches an urgency: one for work in its own goroutine, and one for any.
type wait struct {
	goroutine string
	own, any  lease.Urgency
	cancel    context.CancelCauseFunc
}

const never = lease.Critical + 1

var nesting = struct {
	sync.Mutex // A session's may be held when this is locked.
	waits      map[*wait]bool
	urgent     map[*lease.Run]urgentWork // Only while the work runs.
}{waits: map[*wait]bool{}, urgent: map[*lease.Run]urgentWork{}}

type urgentWork struct {
	goroutine string
	urgency   lease.Urgency
}

func (w *wait) interruptFor(work urgentWork) {
	if work.urgency >= w.any || work.urgency >= w.own && work.goroutine == w.goroutine {
		w.cancel(errInterrupted)
	}
}

// interruptible returns the context for a wait of the calling goroutine, and what ends the wait.
func interruptible(ctx context.Context, own, any lease.Urgency) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	w := &wait{goroutineID(), own, any, cancel}
	nesting.Lock()
	defer nesting.Unlock()
	nesting.waits[w] = true
	for _, work := range nesting.urgent {
		w.interruptFor(work)
	}
	return ctx, func() {
		cancel(nil)
		nesting.Lock()
		defer nesting.Unlock()
		delete(nesting.waits, w)
	}
}

func setUrgency(run *lease.Run, work urgentWork) {
	nesting.Lock()
	defer nesting.Unlock()
	if work.urgency == lease.NotUrgent {
		delete(nesting.urgent, run)
		return
	}
	nesting.urgent[run] = work
	for w := range nesting.waits {
		w.interruptFor(work)
	}
}

// goroutineID reads the first line of a stack trace, "goroutine 7 [running]:", as net/http does.
func goroutineID() string {
	var trace [40]byte
	return strings.Fields(string(trace[:runtime.Stack(trace[:], false)]))[1]
}
