package coord

import (
	"context"
	"testing"
	"time"
)

// A failure shows as exit status 70.
func TestCallsInsideWorkEndNoProcessInAnOutage(t *testing.T) {
	detached, inner := context.Background(), Lock{Name: "inner"}
	hold := func(ctx context.Context, n *node, c *Client) error {
		return c.WithLock(ctx, inner, func(ctx context.Context, _ *Grant) error { n.silent.Store(true); <-ctx.Done(); return nil })
	}
	for name, call := range map[string]func(context.Context, *node, *Client) error{
		"release":       hold,
		"detached work": func(_ context.Context, n *node, c *Client) error { return hold(detached, n, c) },
		"detached wait and Close": func(_ context.Context, n *node, c *Client) error {
			n.silent.Store(true)
			other, _ := NewClient(Config{Endpoints: []string{n.address}})
			defer other.Close()
			return other.WithLock(detached, inner, failingJob)
		},
		"another goroutine": func(_ context.Context, n *node, c *Client) error {
			n.silent.Store(true)
			result := make(chan error)
			go func() { result <- c.WithLock(detached, inner, failingJob) }()
			return <-result
		},
	} {
		t.Run(name, func(t *testing.T) {
			n, client := setUp(t, Config{})
			defer n.silent.Store(false)
			expect(t, client.WithLock(t.Context(), Lock{Name: "short", StopMargin: 1500 * time.Millisecond},
				func(ctx context.Context, _ *Grant) error { return call(ctx, n, client) }), ErrLost)
		})
	}
}

func TestWorkThatStopsInTimeInterruptsNothing(t *testing.T) {
	n, client := setUp(t, Config{})
	ctx, cancel := context.WithCancel(t.Context())
	expect(t, client.Run(ctx, member, func(ctx context.Context, _ *Grant) error {
		cancel()
		<-ctx.Done()
		return client.WithLock(context.Background(), Lock{Name: "cleanup"}, failingJob)
	}), errJob)

	unrelated := make(chan error)
	go func() { unrelated <- client.WithLock(t.Context(), Lock{Name: "busy"}, failingJob) }()
	expect(t, client.WithLock(t.Context(), Lock{Name: "short", StopMargin: 1500 * time.Millisecond},
		func(ctx context.Context, _ *Grant) error { n.silent.Store(true); <-ctx.Done(); return nil }), ErrLost)
	n.silent.Store(false)
	client.Close()
	expect(t, <-unrelated, ErrClosed)
}

func TestAUseThatEndsAtItsDeadlineWaitsBrieflyForTheRelease(t *testing.T) {
	for _, name := range []string{"g", "busy"} {
		n, client := setUp(t, Config{})
		eventually(t, func() bool { // A busy machine may need more than the brief wait.
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			defer cancel()
			time.AfterFunc(150*time.Millisecond, func() { n.silent.Store(true) })
			client.WithLock(ctx, Lock{Name: name}, func(ctx context.Context, _ *Grant) error { <-ctx.Done(); return nil })
			defer n.silent.Store(false)
			deadline, _ := ctx.Deadline()
			return time.Since(deadline) >= briefWait
		})
	}
}

func TestAReleaseGoesOnAfterTheCallersDeadline(t *testing.T) {
	n, client := setUp(t, Config{})
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	expect(t, client.WithLock(ctx, Lock{Name: "g"}, func(ctx context.Context, _ *Grant) error { n.silent.Store(true); <-ctx.Done(); return nil }), nil)
	if deadline, _ := ctx.Deadline(); time.Since(deadline) > time.Second {
		t.Error("the call has outlasted its deadline")
	}
	n.silent.Store(false)
	if client.Close(); n.closes.Load() == 0 {
		t.Error("Close has not waited for the release")
	}
}
