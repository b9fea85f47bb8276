package lease

import (
	"time"

	"coord.invalid/coord/internal/pb"
)

// A Backoff spaces out a member's terms after failed work or refused grants, and has the nodes
// prefer other members meanwhile.
type Backoff struct {
	reason         string // Empty once a further term has started.
	pause          time.Duration
	until, resetAt Time
}

// Over reports whether the last failure has no effect any more.
func (b *Backoff) Over(now Time) bool { return now >= b.resetAt }

func (b *Backoff) add(now Time, reason string) {
	if b.Over(now) {
		b.pause = 0
	}
	if now >= b.until { // Many slots may fail together.
		b.pause = min(max(2*b.pause, 500*time.Millisecond), 10*time.Second)
		b.until = now + b.pause
	}
	b.reason, b.resetAt = reason, now+time.Minute
}

// health stays degraded after the pause, so that two failing members do not pass the slot between
// them while a third is healthy.
func (b *Backoff) health(now Time) (pb.Health, string) {
	switch {
	case b.reason == "" || b.Over(now):
		return pb.Health_HEALTH_HEALTHY, ""
	case now < b.until:
		return pb.Health_HEALTH_FAILED, b.reason
	}
	return pb.Health_HEALTH_DEGRADED, b.reason
}
