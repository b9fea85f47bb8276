package coord

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/metadata"

	"coord.invalid/coord/internal/pb"
)

// identity names a cluster (rule 11). A zero field is not known yet.
type identity struct {
	id, uid string
	epoch   uint64
}

func parseIdentity(text string) identity {
	id, uid, _ := strings.Cut(text, "/")
	return identity{id: id, uid: uid}
}

func identityOf(h *pb.ResponseHeader) identity {
	return identity{h.GetClusterId(), h.GetClusterUid(), h.GetNodeList().GetAncestry().GetRestoreEpoch()}
}

func (a identity) String() string { return strings.TrimSuffix(a.id+"/"+a.uid, "/") }

func (a identity) matches(b identity) bool {
	return a.id == b.id && (a.uid == b.uid || a.uid == "" || b.uid == "")
}

func (c *Client) identity() identity {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cluster
}

// withCluster adds the metadata for which another cluster refuses a call.
func (c *Client) withCluster(ctx context.Context) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, value := range map[string]string{"cluster-id": c.cluster.id, "cluster-uid": c.cluster.uid, "receipt": c.receipt} {
		if value != "" {
			ctx = metadata.AppendToOutgoingContext(ctx, "coord-"+key+"-bin", value)
		}
	}
	return ctx
}

// accept fails for a response of another cluster, and learns from any other.
func (c *Client) accept(header *pb.ResponseHeader) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	seen, own := identityOf(header), c.cluster
	if seen.id == "" {
		return nil
	}
	if own.id != "" && !own.matches(seen) {
		return fmt.Errorf("%w: %v instead of %v", errForeign, seen, own)
	}
	c.cluster = identity{seen.id, cmp.Or(own.uid, seen.uid), max(own.epoch, seen.epoch)}
	if r := string(header.Receipt); len(r) >= 4 && (r > c.receipt || !strings.HasPrefix(c.receipt, r[:4])) {
		c.receipt = r
	}
	return nil
}

type answer struct {
	endpoint int
	header   *pb.ResponseHeader
	err      error
}

// survey asks all endpoints for their cluster. The answers are in the order of their arrival.
func (c *Client) survey() (good, failed []answer) {
	ctx, cancel := context.WithTimeoutCause(c.alive, 6*time.Second, errSilent)
	defer cancel()
	answers := make(chan answer)
	for endpoint := range c.config.Endpoints {
		go func() {
			var response pb.ListNodesResponse
			err := c.call(ctx, endpoint, func(ctx context.Context, conn *conn) error {
				return conn.Invoke(ctx, discoveryService+"ListNodes", &pb.ListNodesRequest{}, &response)
			})
			if err == nil && response.Header.GetClusterId() == "" {
				err = errors.New("coord: the node has not joined a cluster yet")
			}
			answers <- answer{endpoint, response.Header, err}
		}()
	}
	for range c.config.Endpoints {
		if a := <-answers; a.err == nil {
			good = append(good, a)
			time.AfterFunc(500*time.Millisecond, cancel)
		} else if a.err != context.Canceled {
			failed = append(failed, a)
		}
	}
	return good, failed
}

// identify waits until the client knows its cluster. A survey outlasts its caller, because a node
// that hangs may make it longer than any caller waits.
func (c *Client) identify(ctx context.Context) error {
	var f failures
	for ctx.Err() == nil && c.identity().id == "" {
		var failed []answer
		done := make(chan error, 1)
		select {
		case c.surveying <- struct{}{}:
			go func() {
				defer func() { <-c.surveying }()
				var good []answer
				if c.identity().id == "" {
					good, failed = c.survey()
				}
				done <- c.adopt(good)
			}()
		case <-ctx.Done():
		}
		select {
		case err := <-done:
			if err != nil || c.identity().id != "" {
				return err
			}
		case <-ctx.Done():
			return f.explain(ctx)
		}
		for _, a := range failed {
			if _, denied := f.add(c, a.endpoint, a.err); denied {
				return a.err
			}
		}
		sleep(ctx, 500*time.Millisecond)
	}
	return f.explain(ctx)
}

// adopt takes the cluster from the answers, if there are any, and fails if they disagree.
func (c *Client) adopt(answers []answer) error {
	if len(answers) == 0 {
		return nil
	}
	for i, a := range answers {
		for _, b := range answers[:i] {
			if x, y := identityOf(a.header), identityOf(b.header); !x.matches(y) {
				return fmt.Errorf("%w: %s is in %v, but %s is in %v; correct the endpoints, or set Cluster or COORD_CLUSTER",
					errForeign, c.config.Endpoints[a.endpoint], x, c.config.Endpoints[b.endpoint], y)
			}
		}
	}
	c.preferred.Store(int64(answers[0].endpoint))
	return c.accept(answers[0].header)
}

// followRestore moves to a cluster that was restored from the client's, once that no longer works.
func (c *Client) followRestore() {
	defer time.AfterFunc(time.Second, func() { <-c.surveying })
	good, _ := c.survey()
	c.mu.Lock()
	defer c.mu.Unlock()
	if next := c.cluster.successor(good); next != c.cluster && c.clock.Now() >= c.leaseEnd {
		c.log(slog.LevelWarn, "moving to a restored cluster", "from", c.cluster.String(), "to", next.String())
		c.cluster, c.receipt = next, ""
	}
}

// successor returns the cluster that has replaced a, or else a.
func (a identity) successor(answers []answer) identity {
	next, isOwn := a, func(name string) bool { return a.matches(parseIdentity(name)) }
	for _, one := range answers {
		switch seen := identityOf(one.header); {
		case one.header.Leader == "":
		case a.matches(seen):
			return a
		case seen.epoch > next.epoch && slices.ContainsFunc(one.header.NodeList.Ancestry.Ancestors, isOwn):
			next = seen
		}
	}
	return next
}
