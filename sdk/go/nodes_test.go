package coord

import (
	"fmt"
	"testing"
)

func TestOnlyTestedAddressesOfOtherNodesAreUsed(t *testing.T) {
	d := newDirectory([]string{"proxy:1", "b:1"})
	first := map[string]string{"a": "a:1", "b": "b:1", "c": "c:1", "d": "127.0.0.1:1", "e": "0.0.0.0:1", "f": "unix:/x"}
	for _, step := range []struct {
		endpoint, node string
		epoch          uint64
		list           map[string]string
		want           string
	}{
		{"proxy:1", "a", 1, first, "[proxy:1 b:1] [b:1 c:1] false"},
		{"b:1", "b", 1, first, "[proxy:1 b:1] [c:1] false"},
		{"c:1", "c", 1, first, "[proxy:1 b:1 c:1] [] false"},
		{"proxy:1", "a", 2, map[string]string{"a": "a:1", "g": "g:1"}, "[proxy:1 b:1] [g:1] true"},
		{"c:1", "c", 1, first, "[proxy:1 b:1] [g:1] true"},
	} {
		d.update(step.endpoint, step.node, step.epoch, step.list)
		if got := fmt.Sprint(d.usable(), d.untested(), d.removed("b:1")); got != step.want {
			t.Fatalf("got %s, want %s", got, step.want)
		}
	}
}
