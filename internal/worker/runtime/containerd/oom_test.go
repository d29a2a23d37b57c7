package containerd_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/sim/slow"
)

// On cgroup v1, all containers are notified when their parent cgroup is out of memory.
func TestOnlyTheVictimIsOOMKilled(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	if _, err := os.Stat("/sys/fs/cgroup/memory/memory.oom_control"); err != nil {
		t.Skip("needs cgroup v1")
	}
	b := newBench(t, nil).withBusybox(t)
	bystander := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}}, nil)
	parent := filepath.Join("/sys/fs/cgroup/memory", b.cfg.CgroupParent)
	if err := errors.Join(os.WriteFile(parent+"/memory.limit_in_bytes", []byte("48M"), 0),
		os.WriteFile(parent+"/memory.swappiness", []byte("0"), 0)); err != nil {
		t.Fatal(err)
	}
	hog := b.run(t, &container.Config{Cmd: []string{"sh", "-c", "head -c 200m /dev/zero | busybox tail -n1; exec sleep 1000"}}, nil)
	until(t, "out-of-memory mark", func() bool { return b.state(t, hog).OOMKilled })
	if err := b.Kill(t.Context(), bystander, "KILL"); err != nil {
		t.Fatal(err)
	}
	if s := b.state(t, bystander); s.OOMKilled {
		t.Errorf("%+v", s)
	}
}
