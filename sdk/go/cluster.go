package coord

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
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

// replacedBy reports whether the header is of a cluster that was restored from a.
func (a identity) replacedBy(h *pb.ResponseHeader) bool {
	return slices.ContainsFunc(h.GetNodeList().GetAncestry().GetAncestors(), func(name string) bool { return a.matches(parseIdentity(name)) })
}

// A cluster is what the process knows of the one that it stays with. It outlasts its clients, or a
// program that makes a client for each job would repeat its terms in a rebuilt cluster.
type cluster struct {
	mu sync.Mutex // No other is locked while it is held.
	identity
	known    bool // Calls may begin: the user has named the UID, or a survey was answered.
	receipt  string
	leaseEnd time.Time // The latest deadline of any session.
	goneAt   time.Time // When all endpoints last led to unrelated clusters. Zero once its own answers.
	nodes    directory
}

var clusters sync.Map // By Config.Cluster and Config.Endpoints. No entry is ever removed.

func clusterOf(config Config) *cluster {
	named := parseIdentity(config.Cluster)
	found, _ := clusters.LoadOrStore(fmt.Sprint(config.Cluster, slices.Sorted(slices.Values(config.Endpoints))),
		&cluster{identity: named, known: named.uid != "", nodes: newDirectory(config.Endpoints)})
	return found.(*cluster)
}

func (c *cluster) current() identity {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.identity
}

func (c *cluster) isKnown() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.known
}

func (c *cluster) stayFor(lease time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if end := time.Now().Add(lease); end.After(c.leaseEnd) {
		c.leaseEnd = end
	}
}

// gone returns an error if only an operator can help.
func (c *cluster) gone() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.goneAt) > 3*time.Second {
		return nil
	}
	return fmt.Errorf("%w than %v; correct the endpoints. If that cluster is gone for good, as after a rebuild, "+
		"name its replacement with Cluster or COORD_CLUSTER and restart this program", errForeign, c.identity)
}

// withCluster adds the metadata for which another cluster refuses a call.
func (c *Client) withCluster(ctx context.Context) context.Context {
	c.cluster.mu.Lock()
	defer c.cluster.mu.Unlock()
	for key, value := range map[string]string{"cluster-id": c.cluster.id, "cluster-uid": c.cluster.uid, "receipt": c.cluster.receipt} {
		if value != "" {
			ctx = metadata.AppendToOutgoingContext(ctx, "coord-"+key+"-bin", value)
		}
	}
	return ctx
}

// accept fails for a response of another cluster, and learns from any other.
func (c *Client) accept(endpoint string, header *pb.ResponseHeader) error {
	c.cluster.mu.Lock()
	defer c.cluster.mu.Unlock()
	seen, own := identityOf(header), c.cluster.identity
	if seen.id == "" {
		return nil
	}
	// A rebuilt cluster has no UID at first.
	if own.id != "" && !own.matches(seen) || own.uid != "" && seen.uid == "" && header.NodeList != nil {
		return fmt.Errorf("%w: %v instead of %v", errForeign, seen, own)
	}
	c.cluster.identity = identity{seen.id, cmp.Or(own.uid, seen.uid), max(own.epoch, seen.epoch)}
	c.cluster.goneAt = time.Time{}
	if header.NodeList != nil {
		addresses := map[string]string{}
		for _, node := range header.NodeList.Nodes {
			addresses[node.Name] = node.Api
		}
		if c.cluster.nodes.update(endpoint, header.Node, header.NodeList.Epoch, addresses) {
			notify(c.listChanged)
		}
	}
	if r := string(header.Receipt); len(r) >= 4 && (r > c.cluster.receipt || !strings.HasPrefix(c.cluster.receipt, r[:4])) {
		c.cluster.receipt = r
	}
	return nil
}

type answer struct {
	endpoint string
	header   *pb.ResponseHeader
	err      error
}

// survey asks endpoints for their cluster. The answers are in the order of their arrival.
func (c *Client) survey(ctx context.Context, endpoints []string) (good, failed []answer) {
	ctx, cancel := context.WithTimeoutCause(ctx, 6*time.Second, errSilent)
	defer cancel()
	answers := make(chan answer)
	for _, endpoint := range endpoints {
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
	for range endpoints {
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
	for ctx.Err() == nil && !c.cluster.isKnown() {
		var failed []answer
		done := make(chan error, 1)
		select {
		case c.surveying <- struct{}{}:
			go func() {
				defer func() { <-c.surveying }()
				var good []answer
				if !c.cluster.isKnown() {
					good, failed = c.survey(c.alive, c.config.Endpoints)
				}
				done <- c.adopt(good)
			}()
		case <-ctx.Done():
		}
		select {
		case err := <-done:
			if err != nil || c.cluster.isKnown() {
				return err
			}
		case <-ctx.Done():
			return f.explain(ctx)
		}
		for _, a := range failed {
			if _, refusal := f.add(c, a.endpoint, a.err); refusal != nil {
				return refusal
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
	named, all := c.cluster.current(), answers
	answers = slices.DeleteFunc(slices.Clone(all), func(a answer) bool {
		seen := identityOf(a.header)
		replaced := a.header.Leader == "" && slices.ContainsFunc(all, func(b answer) bool {
			return identityOf(b.header).epoch > seen.epoch && seen.replacedBy(b.header)
		})
		return replaced || named.id != "" && !named.matches(seen)
	})
	for i, a := range answers {
		for _, b := range answers[:i] {
			if x, y := identityOf(a.header), identityOf(b.header); !x.matches(y) {
				return fmt.Errorf("%w: %s is in %v, but %s is in %v; correct the endpoints, or set Cluster or COORD_CLUSTER",
					errForeign, a.endpoint, x, b.endpoint, y)
			}
		}
	}
	for _, a := range slices.Backward(answers) {
		if c.accept(a.endpoint, a.header) == nil {
			c.preferred.Store(a.endpoint)
		}
	}
	c.cluster.mu.Lock()
	defer c.cluster.mu.Unlock()
	c.cluster.known = true
	return nil
}

// followRestore moves to a cluster that was restored from the client's, once that no longer works.
func (c *Client) followRestore() {
	defer time.AfterFunc(time.Second, func() { <-c.surveying })
	good, _ := c.survey(c.alive, c.endpoints(true))
	c.cluster.mu.Lock()
	defer c.cluster.mu.Unlock()
	own := c.cluster.identity
	good = slices.DeleteFunc(good, func(a answer) bool { // A restore at other addresses may be a rehearsal.
		return !own.matches(identityOf(a.header)) && !slices.Contains(c.config.Endpoints, a.endpoint)
	})
	related := func(a answer) bool { return own.matches(identityOf(a.header)) || own.replacedBy(a.header) }
	if next := own.successor(good); next != own && time.Now().After(c.cluster.leaseEnd) {
		c.log(slog.LevelWarn, "moving to a restored cluster", "from", own.String(), "to", next.String())
		c.cluster.identity, c.cluster.receipt, c.cluster.nodes = next, "", newDirectory(c.config.Endpoints)
	} else if len(good) == len(c.config.Endpoints) && !slices.ContainsFunc(good, related) {
		c.cluster.goneAt = time.Now()
	}
}

// successor returns the cluster that has replaced a, or else a.
func (a identity) successor(answers []answer) identity {
	next := a
	for _, one := range answers {
		switch seen := identityOf(one.header); {
		case one.header.Leader == "":
		case a.matches(seen):
			return a
		case seen.epoch > next.epoch && a.replacedBy(one.header):
			next = seen
		}
	}
	return next
}
