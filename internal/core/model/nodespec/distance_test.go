package nodespec

import (
	"testing"

	"github.com/skep-dev/skep/api"
)

func FuzzParseDistance(f *testing.F) {
	for _, seed := range []string{"0", "150ms", "150", "-1s", "1h"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		d, _ := ParseDistance(text)
		if tick := TickFor(d); tick < DefaultTick || tick > TickFor(MaxDistance) {
			t.Errorf("%q gives the tick %s", text, tick)
		}
	})
}

func TestUnusedTicks(t *testing.T) {
	for raft, warns := range map[*api.RaftConfig]bool{
		{}: false, {ElectionTick: 10, HeartbeatTick: 1}: false, {ElectionTick: 50}: true, {HeartbeatTick: 3}: true,
	} {
		if got := UnusedTicks(&api.Cluster{Spec: &api.ClusterSpec{Raft: raft}}); (got != "") != warns {
			t.Errorf("%v: %q", raft, got)
		}
	}
}
