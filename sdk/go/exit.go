package coord

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"coord.invalid/coord/internal/children"
	"coord.invalid/coord/internal/lease"
	"coord.invalid/coord/internal/pb"
)

const exitStatus = 70

// exit ends the process and its descendants. Any step may block, so they share a time limit.
func (s *session) exit(run *lease.Run) {
	limit := 200 * time.Millisecond // After a freeze, there is no deadline left to keep.
	left := run.Deadline() - s.client.clock.Now()
	if left > 0 {
		limit = min(left/2, time.Second)
	}
	var descendants children.Set
	end := func() { descendants.Kill(); os.Exit(exitStatus) }
	time.AfterFunc(limit, end)
	logged, done := context.WithTimeout(context.Background(), limit/4)
	go func() {
		defer done()
		s.client.config.Logger.Error("coord: exiting, because the work has not stopped in time: make it return sooner, or raise StopMargin, the lease or release_timeout",
			"group", s.open.Group, "term", strconv.FormatUint(run.Term, 10), "cause", run.Cause)
	}()
	descendants.Stop()
	if left > 0 && s.attempts == 0 { // A node answers.
		s.reportLoss(s.endpoint, run, fmt.Sprintf("its work did not stop in time, so it exits with status %d", exitStatus))
	}
	<-logged.Done()
	end()
}

// reportLoss has the history say why a term has ended. Nothing depends on the result.
func (s *session) reportLoss(endpoint string, run *lease.Run, reason string) error {
	ctx, cancel := context.WithTimeout(s.client.withCluster(s.client.alive), 10*time.Second)
	defer cancel()
	loss := &pb.Loss{
		Group: s.open.Group, Member: s.open.Member, SessionId: run.Session,
		SlotTerm: &pb.SlotTerm{Slot: run.Slot, Term: run.Term}, Reason: reason,
	}
	return s.client.call(ctx, endpoint, func(ctx context.Context, conn *conn) error {
		return conn.Invoke(ctx, memberService+"Heartbeat", &pb.HeartbeatRequest{Loss: loss}, &pb.HeartbeatResponse{})
	})
}
