// Package coordtest makes grants for the unit tests of a [coord.Work]. It needs no cluster, and
// never ends the process.
package coordtest

import (
	"context"
	"sync"

	"coord.invalid/coord"
	"coord.invalid/coord/internal/grant"
)

// A Term has the arguments for one call of a [coord.Work]. Any goroutine may use it.
type Term struct {
	Context context.Context
	// Grant is valid until Context ends.
	Grant *coord.Grant
	// Ready is closed when the work calls [coord.Grant.Ready].
	Ready <-chan struct{}

	cancel context.CancelCauseFunc
}

// NewTerm begins a term of a slot. It lasts until [Term.End], or until ctx ends.
func NewTerm(ctx context.Context, slot int, term uint64) *Term {
	ctx, cancel := context.WithCancelCause(ctx)
	ready := make(chan struct{})
	g := grant.New(&source{ctx, slot, term, sync.OnceFunc(func() { close(ready) })})
	return &Term{ctx, (*coord.Grant)(g), ready, cancel}
}

// End makes the grant invalid, and cancels the context with the cause [coord.ErrLost].
func (t *Term) End() { t.cancel(coord.ErrLost) }

type source struct {
	ctx   context.Context
	slot  int
	term  uint64
	ready func()
}

func (s *source) Term() uint64 { return s.term }
func (s *source) Slot() int    { return s.slot }
func (s *source) Valid() bool  { return s.ctx.Err() == nil }
func (s *source) Ready()       { s.ready() }
