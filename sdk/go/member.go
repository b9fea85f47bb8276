package coord

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"time"

	"coord.invalid/coord/internal/grant"
	"coord.invalid/coord/internal/lease"
	"coord.invalid/coord/internal/pb"
)

// Work is what only one instance may do. When ctx is cancelled it must stop, wait for whatever it
// has started, and return; [context.Cause] says why. The successor may start as soon as it returns.
//
// Go cannot end a goroutine. So if Work still runs just before its lease ends, or for the group's
// release timeout after it lost its term, the process kills its descendants and exits with status 70.
//
// A panic is not recovered. It releases a lock; in a member it is a crash, and releases nothing.
type Work func(ctx context.Context, grant *Grant) error

// A Grant is the right to work under one term. Any goroutine may use it. For unit tests,
// package coordtest makes one.
type Grant grant.Grant

func (g *Grant) source() grant.Source { return (*grant.Grant)(g).Source() }

// Term returns the fencing token, which grows with each grant of the slot and is below 2^63. Send
// it with every write, so that the resource can refuse a process that was frozen.
func (g *Grant) Term() uint64 { return g.source().Term() }

// Slot returns the index of the slot, which is 0 in a group with one primary.
func (g *Grant) Slot() int { return g.source().Slot() }

// Valid reports whether a piece of work may begin. It is false when the work's context has ended.
// It also reads the clock, so it is right even just after a freeze. Once false, it stays false.
func (g *Grant) Valid() bool { return g.source().Valid() }

// Ready lets callers be sent to a member that has set ReportsReady.
func (g *Grant) Ready() { g.source().Ready() }

// A Member is one instance of a service.
type Member struct {
	// Group and ID are required. Each instance needs an ID of its own.
	Group, ID string
	// Address is where callers and routers reach this instance, as host:port.
	Address string
	// Zone, Region and Labels describe the instance for the group's policy and for operators.
	Zone, Region string
	Labels       map[string]string
	// Priority ranks the candidates. A higher one is preferred.
	Priority int32
	// StopMargin is how long before the end of an unrenewed lease the work is cancelled. It is a
	// quarter of the lease by default, and at most half.
	StopMargin time.Duration
	// ReportsReady keeps callers away in each term until the work calls [Grant.Ready].
	ReportsReady bool
}

var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._:@-]{0,127}$`).MatchString

func checkName(what, name string) error {
	if validName(name) {
		return nil
	}
	return fmt.Errorf("%w: the %s %q must have 1 to 128 letters, digits or ._:@- and begin with a letter or digit", errInvalid, what, name)
}

// checkAgent refuses the group in which this program's agent holds the role. The program would be
// that agent's standby for ever, while the group looks healthy. `service add` asks for the
// check, because another program may join on purpose, as for a further slot.
func (c *Client) checkAgent(group string) error {
	sameCluster := slices.ContainsFunc(ConfigFromEnv().Endpoints, func(e string) bool { return slices.Contains(c.config.Endpoints, e) })
	if os.Getenv("COORD_REFUSE_OWN_GROUP") == "" || os.Getenv("COORD_ROLE") == "" || os.Getenv("COORD_GROUP") != group || !sameCluster {
		return nil
	}
	return fmt.Errorf("%w: this program cannot join %q, because the coord-agent that runs it holds the role: "+
		"add the service with `coordctl service add --sdk`, or set run = \"sdk\" in agent.toml", errInvalid, group)
}

// Run joins a group, and calls work in a new goroutine for each term that the member is granted.
// Between terms the member is a standby. If the lease is renewed only within StopMargin, work is
// cancelled and then called again under the same term. Run returns only when no work runs.
//
// When ctx ends, Run lets the routers drain, cancels the work, leaves the group and returns nil, or
// an error of the work other than its cancellation. If work returns while its grant is valid, Run
// leaves too, and returns the work's result. The nodes record an error as a failure, and the
// member's next Run on this client first lets other members try.
//
// Run waits through outages, and while another process has the ID. It returns a refusal such as
// [ErrNotFound] or [ErrDenied] only before it has first joined; later it logs that and tries again.
func (c *Client) Run(ctx context.Context, member Member, work Work) error {
	if err := errors.Join(checkName("group", member.Group), checkName("member ID", member.ID), c.checkAgent(member.Group)); err != nil {
		return err
	}
	bound, cancel := c.bind(ctx)
	defer cancel()
	bound, end := interruptible(bound, lease.Urgent, never)
	defer end()
	defer c.flushLogs()
	// The work goes on after ctx has ended, while the routers drain.
	s := &session{client: c, work: work, caller: ctx, parent: context.WithoutCancel(ctx), readyAtStart: !member.ReportsReady}
	defer func() {
		if deadline, ok := ctx.Deadline(); ok { // It is the time to begin leaving, so the release comes later.
			s.awaitRelease(context.Background(), max(time.Until(deadline), briefWait))
		} else {
			s.awaitRelease(context.Background(), closeWait)
		}
	}()
	return s.run(bound, member.StopMargin, &pb.Open{
		Group: member.Group, Member: member.ID, Address: member.Address, Zone: member.Zone, Region: member.Region,
		Labels: maps.Clone(member.Labels), Priority: member.Priority, ReportsServing: true,
	})
}
