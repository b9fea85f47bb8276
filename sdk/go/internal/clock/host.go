package clock

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

var rtcFile = "/sys/class/rtc/rtc0/since_epoch"

// offset has the bounds of the host's clock minus the guest's.
type offset struct{ low, high time.Duration }

// after returns the bounds after a further reading, and the time that the guest has lost.
func (o offset) after(reading offset) (offset, time.Duration) {
	switch certain := reading.low - o.high; {
	case certain > 500*time.Millisecond: // A pause, which counts as long as it may have been.
		return reading, reading.high - o.low
	case certain > 0: // Drift, or a short pause whose rest shows at the next tick.
		return offset{reading.low, reading.low}, certain
	case reading.high < o.low: // The host's clock was set back, or is slower.
		return reading, 0
	}
	return offset{max(o.low, reading.low), min(o.high, reading.high)}, 0
}

type device struct {
	file           *os.File
	shown, shownAt time.Duration // The last value, and when it first appeared.
}

func (d *device) measure() (_ offset, err error) {
	var value, resolution time.Duration
	began := mustRead(countsSuspend)
	if d.file.Name() == rtcFile {
		var text [32]byte
		var seconds int64
		n, readErr := d.file.ReadAt(text[:], 0)
		if n == 0 {
			return offset{}, readErr
		}
		seconds, err = strconv.ParseInt(strings.TrimSpace(string(text[:n])), 10, 64)
		value, resolution = time.Duration(seconds)*time.Second, time.Second
	} else {
		value, err = read(^int32(d.file.Fd())<<3 | 3) // The kernel's FD_TO_CLOCKID.
	}
	ended := mustRead(countsSuspend)
	if value != d.shown {
		d.shown, d.shownAt = value, ended
	} else if err == nil && began-d.shownAt > resolution+200*time.Millisecond {
		err = errors.New("it stands still") // When it catches up, that is no pause.
	}
	return offset{value - ended, value + resolution - began}, err
}

// FollowHost adds the pauses that a host clock shows, until ctx ends. The setting is "rtc", a PTP
// device, "off", or "" for the RTC of a virtual machine. The result is for Open.host_clock.
func (c *Clock) FollowHost(ctx context.Context, setting string, warn func(error)) (string, error) {
	if setting == "off" || setting == "" && isPhysical() {
		return cmp.Or(setting, "physical"), nil
	}
	name, path := cmp.Or(setting, "rtc"), setting
	if name == "rtc" {
		path = rtcFile
	}
	file, err := os.Open(path)
	host, bounds := device{file: file}, offset{}
	if err == nil {
		bounds, err = host.measure()
	}
	if err != nil {
		file.Close()
		if setting == "" {
			return "none", nil
		}
		return "", fmt.Errorf(`coord: HostClock must be "off", or a readable "rtc" or PTP device: %w`, err)
	}
	go func() {
		defer file.Close()
		for failures := 0; ctx.Err() == nil; time.Sleep(40 * time.Millisecond) {
			if reading, err := host.measure(); err == nil {
				next, lost := bounds.after(reading)
				bounds, failures = next, 0
				c.mu.Lock()
				c.base += lost
				c.mu.Unlock()
			} else if failures++; failures == 75 {
				warn(err)
			}
		}
	}()
	return name, nil
}

// isPhysical can tell only on x86. Any other machine may be a guest.
func isPhysical() bool {
	info, _ := os.ReadFile("/proc/cpuinfo")
	return bytes.Contains(info, []byte("\nflags")) && !bytes.Contains(info, []byte(" hypervisor"))
}
