package containerd

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/internal/worker/runtime/shim"
)

// stalled is a network in which peers accept no data.
type stalled struct{ asked }

func (*stalled) AwaitDelivery(ctx context.Context, _ string) { <-ctx.Done() }

func TestExitAwaitsDelivery(t *testing.T) {
	for name, tt := range map[string]struct {
		code    uint32
		stopped bool
		want    time.Duration
	}{
		"completed": {0, false, time.Minute},
		"crashed":   {1, false, time.Second},
		"stopped":   {143, true, 10 * time.Second},
		"killed":    {137, true, time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			e, c := &Engine{cfg: Config{Network: new(stalled)}}, &record{saved: overlaid("id", "name")}
			c.ManualStop, c.Pid = tt.stopped, 7
			start := time.Now()
			e.awaitDelivery(t.Context(), c, shim.Exit{PID: 7, Code: tt.code})
			if waited := time.Since(start); waited != tt.want {
				t.Errorf("%s: waited for %s, want %s", name, waited, tt.want)
			}
		})
	}
}
