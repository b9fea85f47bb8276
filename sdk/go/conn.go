package coord

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/metadata"
)

const (
	memberService    = "/coord.api.v1.MemberService/"
	discoveryService = "/coord.api.v1.DiscoveryService/"
	callsPerConn     = 1000 // A node allows 2,500, and gRPC queues further ones without an error.
)

// A conn is closed when it is neither in Client.conns nor in use.
type conn struct {
	*grpc.ClientConn
	credentials *credentials
	calls       int
	close       context.CancelFunc
}

// call runs f with a connection to an endpoint. If f fails, other than by a plain cancellation, the
// next call gets a new connection: that has no backoff, and resolves the name again.
func (c *Client) call(ctx context.Context, endpoint string, f func(context.Context, *conn) error) error {
	conn, err := c.connect(endpoint, c.currentCredentials())
	if err != nil {
		return err
	}
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if conn.calls--; err != nil && err != context.Canceled || c.conns[endpoint] != conn {
			c.retire(endpoint, conn)
		}
	}()
	if token := conn.credentials.token; token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
	}
	if err = fromStatus(f(ctx, conn)); err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	} else if err != nil {
		err = conn.credentials.explain(err)
	}
	if errors.Is(err, errForeign) {
		select {
		case c.surveying <- struct{}{}:
			go c.followRestore()
		default:
		}
	}
	return err
}

func (c *Client) connect(endpoint string, credentials *credentials) (*conn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old := c.conns[endpoint]; old != nil && old.credentials == credentials && old.calls < callsPerConn {
		old.calls++
		return old, nil
	}
	c.retire(endpoint, c.conns[endpoint])
	channel, err := grpc.NewClient("dns:///"+endpoint,
		grpc.WithTransportCredentials(credentials.transport),
		grpc.WithNoProxy(),
		grpc.WithDisableServiceConfig(),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig":[{"pick_first":{"shuffleAddressList":true}}]}`),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: 5 * time.Second}),
		grpc.WithStaticStreamWindowSize(1<<20), // Otherwise gRPC follows each reply with a ping.
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(64<<20)))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(c.alive)
	context.AfterFunc(ctx, func() { channel.Close() })
	c.conns[endpoint] = &conn{channel, credentials, 1, cancel}
	return c.conns[endpoint], nil
}

// retire makes the next call use another connection than old, which may be nil. The caller holds mu.
func (c *Client) retire(endpoint string, old *conn) {
	if c.conns[endpoint] == old {
		delete(c.conns, endpoint)
	}
	if old != nil && old.calls == 0 {
		old.close()
	}
}

func (c *Client) retireAllBut(endpoints []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for endpoint, conn := range c.conns {
		if !slices.Contains(endpoints, endpoint) {
			c.retire(endpoint, conn)
		}
	}
}

// failures are those of one caller since a node last answered it.
type failures struct {
	count    int
	last     error
	denied   map[string]bool
	loggedAt time.Time
}

// add returns the pause before the next connection, and an error if all endpoints refuse the caller.
func (f *failures) add(c *Client, endpoint string, err error) (pause time.Duration, refusal error) {
	if f.count++; f.count == 1 {
		f.denied = map[string]bool{}
	}
	if f.last = err; errors.Is(err, ErrDenied) {
		f.denied[endpoint] = true
	}
	endpoints := c.endpoints(false)
	if !slices.ContainsFunc(endpoints, func(e string) bool { return !f.denied[e] }) && errors.Is(err, ErrDenied) {
		refusal = err
	} else if errors.Is(err, errForeign) {
		refusal = c.cluster.gone()
	}
	if f.count <= len(endpoints) || time.Since(f.loggedAt) > 10*time.Second {
		f.loggedAt = time.Now()
		c.log(slog.LevelWarn, "cannot use a node", "endpoint", endpoint, "error", cmp.Or(refusal, err))
	}
	if f.count >= max(2, len(endpoints)) {
		pause = 100*time.Millisecond + rand.N(400*time.Millisecond)
	}
	return pause, refusal
}

// explain returns why ctx has ended, with the last failure, or nil if it has not.
func (f *failures) explain(ctx context.Context) error {
	if ctx.Err() == nil {
		return nil
	}
	err := context.Cause(ctx)
	if err != ErrClosed && err != context.DeadlineExceeded && !errors.Is(err, ctx.Err()) {
		err = errors.Join(ctx.Err(), err)
	}
	if f.last != nil {
		err = errors.Join(err, fmt.Errorf("the last attempt: %v", f.last))
	}
	return err
}

func notify(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
