package clock

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestTheFasterClockCounts(t *testing.T) {
	var c Clock
	// A daemon slows the first clock, and then the second misses a suspend.
	for _, step := range [][3]time.Duration{{10, 10, 10}, {19, 20, 20}, {79, 20, 80}, {88, 30, 90}} {
		if got := c.advance(step[0]*time.Second, step[1]*time.Second); got != step[2]*time.Second {
			t.Errorf("%d: got %v", step, got)
		}
	}
}

func TestAPauseCountsInFullAtAnyPhaseOfTheRTC(t *testing.T) {
	const ms = time.Millisecond
	for _, pause := range []time.Duration{0, 300 * ms, 1200 * ms, 3000 * ms, time.Hour} {
		for phase := 0 * ms; phase < time.Second; phase += 70 * ms {
			bounds, total := offset{0, time.Second}, 0*ms
			for guest := 0 * ms; guest < 10*time.Second; guest += 40 * ms {
				shown := (guest + phase + guest/(5*time.Second)*pause).Truncate(time.Second)
				next, lost := bounds.after(offset{shown - guest, shown + time.Second - guest})
				bounds, total = next, total+lost
			}
			if total < pause-80*ms || total > pause+1040*ms || pause == 0 && total != 0 {
				t.Errorf("a pause of %v at phase %v counts as %v", pause, phase, total)
			}
		}
	}
}

func TestTheClockFollowsTheRTC(t *testing.T) {
	var c Clock
	rtcFile = filepath.Join(t.TempDir(), "since_epoch")
	if _, err := c.FollowHost(t.Context(), "rtc", nil); err == nil {
		t.Error("a missing RTC was accepted")
	}
	os.WriteFile(rtcFile, []byte("1000\n"), 0o600)
	if _, err := c.FollowHost(t.Context(), "rtc", func(error) {}); err != nil {
		t.Fatal(err)
	}
	before := c.Now()
	os.WriteFile(rtcFile, []byte("9000\n"), 0o600)
	for began := time.Now(); c.Now()-before < 2*time.Hour; time.Sleep(time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatal("the pause was not counted")
		}
	}
}
