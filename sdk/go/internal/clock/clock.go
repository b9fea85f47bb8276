// Package clock measures leases. Unlike time.Now, it counts a suspend and the pause of a virtual
// machine, and no time daemon can slow it down.
package clock

import (
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// A Clock follows whichever of the system's two steady clocks has advanced more.
type Clock struct {
	mu              sync.Mutex
	base, boot, raw time.Duration // Its own value, and those of the two clocks at that moment.
}

// Now returns a positive time that never decreases.
func (c *Clock) Now() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.advance(mustRead(countsSuspend), mustRead(unix.CLOCK_MONOTONIC_RAW))
}

func (c *Clock) advance(boot, raw time.Duration) time.Duration {
	now := c.base + max(boot-c.boot, raw-c.raw)
	if now-c.base > 100*time.Millisecond { // Shorter steps would add up the jitter of the readings.
		c.base, c.boot, c.raw = now, boot, raw
	}
	return now
}

func read(id int32) (time.Duration, error) {
	var value unix.Timespec
	err := unix.ClockGettime(id, &value)
	return time.Duration(value.Nano()), err
}

func mustRead(id int32) time.Duration {
	value, err := read(id)
	if err != nil {
		panic("coord: cannot read the system's clock: " + err.Error())
	}
	return value
}
