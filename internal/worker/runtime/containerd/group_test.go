package containerd_test

import (
	"maps"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/container"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd"
)

// In a burst, the next shim starts before the previous one is full. None exceeds its limit, and none is started
// needlessly.
func TestShimsUnderBurst(t *testing.T) {
	slow.Skip(t)
	const size, containers = 8, 24
	b := newBench(t, func(c *containerd.Config) { c.GroupSize = size }).withBusybox(t)
	var ids []string
	for range containers {
		ids = append(ids, b.create(t, &container.Config{Cmd: []string{"sleep", "1000"}}, nil))
	}
	var starts errgroup.Group
	for _, id := range ids {
		starts.Go(func() error { return b.Start(t.Context(), id) })
	}
	if err := starts.Wait(); err != nil {
		t.Fatal(err)
	}
	served := map[int]int{}
	for _, id := range ids {
		served[b.shimOf(t, id)]++
	}
	if len(served) > containers/(size*3/4) || slices.Max(slices.Collect(maps.Values(served))) > size {
		t.Errorf("shims serve %v", served)
	}
}
