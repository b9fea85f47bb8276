package coord

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"google.golang.org/grpc"

	"coord.invalid/coord/internal/lease"
	"coord.invalid/coord/internal/pb"
)

// Primary describes the owner of a group's slot 0, and is zero while there is none. It may be out
// of date, so it tells where to send a request and never permits a write.
type Primary struct {
	Member, Address string
	Term            uint64
	// Serving is false while the owner starts, fails or hands over. Send it no requests then.
	Serving bool
}

// WatchPrimary yields the group's primary and then each change, until ctx ends. It moves to another
// node when one fails or hangs, and waits through outages. An error, such as [ErrNotFound], is the
// last element; the end of ctx yields none.
func (c *Client) WatchPrimary(ctx context.Context, group string) iter.Seq2[Primary, error] {
	return func(yield func(Primary, error) bool) {
		bound, cancel := c.bind(ctx)
		defer cancel()
		bound, end := interruptible(bound, lease.Urgent, never)
		defer end()
		w := watch{client: c, group: group, yield: yield}
		if err := w.run(bound); err != nil && ctx.Err() == nil {
			yield(Primary{}, err)
		}
	}
}

type watch struct {
	client   *Client
	group    string
	yield    func(Primary, error) bool
	last     *Primary
	cluster  identity
	index    uint64 // Where to resume in that cluster.
	failures failures
}

// run returns nil when the caller has left its loop.
func (w *watch) run(ctx context.Context) error {
	c := w.client
	if err := checkName("group", w.group); err != nil {
		return err
	}
	if err := c.identify(ctx); err != nil {
		return err
	}
	for endpoint := c.first(); ctx.Err() == nil; endpoint = c.after(endpoint, w.failures.count) {
		attempt, cancel := context.WithCancelCause(c.alive) // Without the caller's gRPC metadata.
		stop := context.AfterFunc(ctx, func() { cancel(nil) })
		err := c.call(c.withCluster(attempt), endpoint, func(ctx context.Context, conn *conn) error {
			return w.follow(ctx, endpoint, conn, func() { cancel(errSilent) })
		})
		stop()
		cancel(nil)
		if err == nil || errors.Is(err, ErrNotFound) {
			return err
		}
		if w.last == nil && c.first() == endpoint { // The next call may be just as short.
			c.preferred.Store(c.after(endpoint, 0))
		}
		if ctx.Err() == nil {
			pause, refusal := w.failures.add(c, endpoint, err)
			if refusal != nil && w.last == nil {
				return refusal
			}
			sleep(ctx, max(pause, 20*time.Millisecond))
		}
	}
	return context.Cause(ctx)
}

func (w *watch) follow(ctx context.Context, endpoint string, conn *conn, giveUp func()) error {
	if cluster := w.client.cluster.current(); !cluster.matches(w.cluster) {
		w.index = 0
	}
	silence := time.AfterFunc(2*time.Second<<min(w.failures.count/len(w.client.endpoints(false)), 2), giveUp)
	defer silence.Stop()
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, discoveryService+"Watch")
	if err != nil {
		return err
	}
	_ = stream.SendMsg(&pb.WatchRequest{Group: w.group, AfterIndex: w.index, Progress: true}) // RecvMsg returns the error.
	for interval := time.Duration(0); ; silence.Reset(3 * cmp.Or(interval, time.Second)) {
		var response pb.WatchResponse
		if err := stream.RecvMsg(&response); err != nil {
			return err
		}
		silence.Stop() // The caller may take its time.
		if err := w.client.accept(endpoint, response.Header); err != nil {
			return err
		}
		interval, w.failures = cmp.Or(response.ProgressInterval.AsDuration(), interval), failures{}
		if response.Progress {
			continue
		}
		w.cluster, w.index = w.client.cluster.current(), response.Index
		if len(response.Groups) == 0 && (response.Complete || slices.Contains(response.DeletedGroups, w.group)) {
			return fmt.Errorf("%w: %s", ErrNotFound, w.group)
		}
		for _, group := range response.Groups {
			if primary := primaryOf(group); w.last == nil || primary != *w.last {
				if w.last = &primary; !w.yield(primary, nil) {
					return nil
				}
			}
		}
	}
}

func primaryOf(group *pb.Group) Primary {
	for _, s := range group.Slots {
		if s.Index == 0 && s.Owner != "" {
			return Primary{s.Owner, s.OwnerAddress, s.Term, s.State == "serving" || s.State == "" && s.MovingTo == ""}
		}
	}
	return Primary{}
}
