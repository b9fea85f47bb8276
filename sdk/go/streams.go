package coord

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"coord.invalid/coord/internal/lease"
	"coord.invalid/coord/internal/pb"
)

// A link is one Session stream.
type link struct {
	endpoint string
	queue    chan *pb.SessionRequest
	cancel   context.CancelCauseFunc
	conn     *conn // nil until it has one. Client.mu guards it.
}

// streams is a session's search for a node that answers.
type streams struct {
	links       []*link // Oldest first. Messages go to the last, and the first to answer is kept.
	endpoint    string  // That of the last attempt or answer. Empty before the first.
	connected   bool    // A stream has been open, so a node may have got a request.
	attempts    int     // Since the last answer.
	attemptAt   lease.Time
	failures    failures
	credentials *credentials // Those at the last attempt.
}

// round returns how many attempts try every node. A single address may lead to several.
func (s *session) round() int {
	n := len(s.client.endpoints(false))
	if n == 1 || len(s.client.config.Endpoints) == 1 {
		return max(n, 4)
	}
	return n
}

func (s *session) await(now lease.Time) {
	patience := s.machine.Patience(now, s.attempts, s.round())
	if len(s.links) > s.round() { // All nodes are slow, and more streams would make them slower.
		patience = s.machine.Patience(lease.Never, s.attempts, s.round())
	}
	s.attemptAt = min(s.attemptAt, now+patience)
}

// attemptIfDue opens a further stream, also to present renewed credentials before the old expire.
func (s *session) attemptIfDue(now lease.Time) {
	c, credentials := s.client, s.client.credentials.Load()
	if now < s.attemptAt && (credentials == s.credentials || s.attemptAt != lease.Never) {
		return
	}
	if s.endpoint == "" {
		s.endpoint = c.first()
	} else {
		s.endpoint = c.after(s.endpoint, max(s.attempts, s.failures.count))
	}
	if len(s.links) > 0 && s.machine.Opening() { // Later calls may be too short to find out that the node is silent.
		c.preferred.Store(s.endpoint)
	}
	c.mu.Lock()
	for _, old := range s.links {
		if old.endpoint == s.endpoint {
			c.retire(old.endpoint, old.conn)
		}
	}
	c.mu.Unlock()
	// Only one stream may answer a member's Open. A lock gets the same session id on each.
	if len(s.links) > s.round() || len(s.links) > 0 && s.machine.Opening() && !s.isLock() {
		s.drop(s.links[0], errSilent)
	}
	ctx, cancel := context.WithCancelCause(c.alive)
	l := &link{endpoint: s.endpoint, queue: make(chan *pb.SessionRequest, 256), cancel: cancel}
	s.links = append(s.links, l)
	s.attempts, s.attemptAt, s.credentials = s.attempts+1, lease.Never, credentials
	s.machine.Resend()
	go func() {
		err := c.call(c.withCluster(ctx), l.endpoint, func(ctx context.Context, conn *conn) error {
			c.mu.Lock()
			l.conn = conn
			c.mu.Unlock()
			return s.carry(ctx, conn, l)
		})
		s.updateFrom(l, func(now lease.Time) { s.failed(now, l, err) })
	}()
}

func (s *session) carry(ctx context.Context, conn *conn, l *link) error {
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, memberService+"Session")
	if err != nil {
		return err
	}
	s.update(func(lease.Time) { s.connected = true })
	go func() {
		for ctx.Err() == nil {
			select {
			case request := <-l.queue:
				_ = stream.SendMsg(request) // RecvMsg returns the error.
			case <-ctx.Done():
			}
		}
	}()
	for {
		response := &pb.SessionResponse{}
		if err := stream.RecvMsg(response); err != nil {
			return err
		}
		if err := s.client.accept(l.endpoint, response.Header); err != nil {
			return err
		}
		if response.GetRedirect() != nil {
			return errors.New("coord: the node is shutting down")
		}
		s.updateFrom(l, func(now lease.Time) { s.receive(now, l, response) })
	}
}

// updateFrom ignores a stream that the session has left.
func (s *session) updateFrom(l *link, change func(now lease.Time)) {
	s.update(func(now lease.Time) {
		if slices.Contains(s.links, l) {
			change(now)
		}
	})
}

// send may lose messages, because the machine repeats whatever stays unanswered.
func (s *session) send(now lease.Time, out lease.Output) {
	if len(s.links) == 0 {
		return
	}
	l := s.links[len(s.links)-1]
	for _, request := range out.Send {
		select {
		case l.queue <- request:
		default:
		}
	}
	if out.Awaits {
		s.await(now)
	}
	if out.Withdraw != nil {
		go s.withdraw(l.endpoint, out.Withdraw)
	}
}

func (s *session) withdraw(endpoint string, request *pb.WithdrawRequest) {
	ctx, cancel := context.WithTimeout(s.client.withCluster(s.client.alive), time.Second)
	defer cancel()
	_ = s.client.call(ctx, endpoint, func(ctx context.Context, conn *conn) error {
		var response pb.WithdrawResponse
		code := status.Code(conn.Invoke(ctx, memberService+"Withdraw", request, &response))
		waits := []codes.Code{codes.OK, codes.Unavailable, codes.DeadlineExceeded, codes.ResourceExhausted}
		if response.Drained || !slices.Contains(waits, code) {
			s.update(func(lease.Time) { s.machine.Drained(request) })
		}
		return nil
	})
}

func (s *session) answered(l *link) {
	if l != s.links[len(s.links)-1] {
		s.machine.Resend()
	}
	for s.links[0] != l {
		s.drop(s.links[0], errSilent)
	}
	s.keepOnly(l)
	s.attemptAt, s.attempts, s.failures = lease.Never, 0, failures{}
	s.endpoint = l.endpoint
	s.client.preferred.Store(l.endpoint)
}

func (s *session) failed(now lease.Time, l *link, err error) {
	s.drop(l, err)
	pause, refusal := s.failures.add(s.client, l.endpoint, err)
	if len(s.links) == 0 {
		s.attemptAt = now + pause
	}
	if now < s.machine.Deadline() { // A short lease cannot afford the whole pause.
		s.attemptAt = min(s.attemptAt, now+pause)
		s.await(now)
	}
	if len(s.links) == 0 && s.machine.Opening() {
		s.attempts = max(0, s.attempts-1) // Only silence lengthens the timeout of Open.
	}
	if refusal != nil && !s.joined && !s.leaving {
		s.aborted = true // No node would accept a withdrawal either.
		s.leave(now, false, refusal)
	}
}

// drop ends a stream. With a cause, its connection is not used for further ones.
func (s *session) drop(l *link, cause error) {
	l.cancel(cause)
	s.links = slices.DeleteFunc(s.links, func(other *link) bool { return other == l })
}

func (s *session) keepOnly(kept *link) {
	for _, l := range slices.Clone(s.links) {
		if l != kept {
			s.drop(l, nil)
		}
	}
}
