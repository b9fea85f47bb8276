package coord

import (
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"time"
)

const (
	maxNodes     = 32
	listInterval = 30 * time.Second // How often a client asks for the node list. It may have no stream.
)

// A directory has the addresses of one cluster's nodes. A listed address may be out of this
// client's reach, so it is used only after the cluster has answered there.
type directory struct {
	configured []string
	epoch      uint64
	listed     []string
	leadsTo    map[string]string // By endpoint that has answered, the listed address of its node.
}

func newDirectory(configured []string) directory {
	return directory{configured: configured, leadsTo: map[string]string{}}
}

// update takes the list that a node has sent at an endpoint, and reports whether it is a new one.
func (d *directory) update(endpoint, node string, epoch uint64, addresses map[string]string) bool {
	before := d.listed
	if len(addresses) > 0 && epoch >= d.epoch {
		d.epoch, d.listed = epoch, slices.Sorted(maps.Values(addresses))[:min(len(addresses), maxNodes)]
	}
	if address := addresses[node]; address != "" {
		d.leadsTo[endpoint] = address
	}
	maps.DeleteFunc(d.leadsTo, func(endpoint, _ string) bool {
		return !slices.Contains(d.configured, endpoint) && !slices.Contains(d.listed, endpoint)
	})
	return !slices.Equal(before, d.listed)
}

// candidates omits the second address of a node, because each attempt should reach another node. For
// a client on another host, a loopback address would be some other program, which must not get the token.
func (d *directory) candidates() []string {
	all, local := slices.Clone(d.configured), slices.ContainsFunc(d.configured, isLoopback)
	for _, address := range d.listed {
		host, _, _ := net.SplitHostPort(address)
		known := slices.ContainsFunc(d.configured, func(e string) bool { return e == address || d.leadsTo[e] == address })
		if !known && isAddress(address) && !net.ParseIP(host).IsUnspecified() && (local || !isLoopback(address)) {
			all = append(all, address)
		}
	}
	return all
}

// usable returns the configured endpoints and then the learned ones.
func (d *directory) usable() []string {
	return slices.DeleteFunc(d.candidates(), func(e string) bool { return d.leadsTo[e] == "" && !slices.Contains(d.configured, e) })
}

func (d *directory) untested() []string {
	return slices.DeleteFunc(d.candidates(), func(e string) bool { return d.leadsTo[e] != "" })
}

// removed is false for an endpoint that differs from its node's address: a proxy outlives the node.
func (d *directory) removed(endpoint string) bool {
	return d.leadsTo[endpoint] == endpoint && !slices.Contains(d.listed, endpoint)
}

func isLoopback(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

// endpoints is never empty. Those of removed nodes are a last resort, and need not be included.
func (c *Client) endpoints(withRemoved bool) []string {
	c.cluster.mu.Lock()
	defer c.cluster.mu.Unlock()
	all := c.cluster.nodes.usable()
	if c.config.OnlyEndpoints {
		all = c.config.Endpoints
	}
	if present := slices.DeleteFunc(slices.Clone(all), c.cluster.nodes.removed); !withRemoved && len(present) > 0 {
		return present
	}
	return all
}

// after returns the endpoint to try next, for a caller that has made so many attempts in vain.
func (c *Client) after(endpoint string, attempts int) string {
	all := c.endpoints(attempts >= len(c.endpoints(false)))
	return all[(slices.Index(all, endpoint)+1)%len(all)]
}

// first returns the endpoint at which a new call begins.
func (c *Client) first() string {
	all := c.endpoints(false)
	return all[max(0, slices.Index(all, c.preferred.Load().(string)))]
}

// followNodes tests new addresses, and keeps the list current.
func (c *Client) followNodes() {
	for pause := listInterval; ; {
		select {
		case <-c.listChanged:
			pause = 250 * time.Millisecond
		case <-time.After(pause + rand.N(pause/4)):
			pause = min(2*pause, listInterval)
		case <-c.alive.Done():
			return
		}
		c.cluster.mu.Lock()
		untested, known := c.cluster.nodes.untested(), c.cluster.known
		c.cluster.mu.Unlock()
		if known {
			c.askForNodes(untested)
			if pause == listInterval && !c.askForNodes([]string{c.first()}) {
				c.askForNodes(c.endpoints(true))
			}
		}
		c.retireAllBut(c.endpoints(true))
	}
}

// askForNodes reports whether a node that has a leader has answered.
func (c *Client) askForNodes(endpoints []string) (current bool) {
	good, _ := c.survey(c.withCluster(c.alive), endpoints)
	for _, a := range good {
		current = c.accept(a.endpoint, a.header) == nil && a.header.Leader != "" || current
	}
	return current
}
