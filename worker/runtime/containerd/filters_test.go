package containerd_test

import (
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/worker/runtime/containerd/shortfilter/filtertest"
)

// TestSeccompCache: the second container of a profile is given a short form of the filter that crun compiled for the
// first, and is as confined.
func TestSeccompCache(t *testing.T) {
	b := newBench(t, nil).withBusybox(t)
	if info, err := b.Info(t.Context()); err != nil || info.RuntimeName != "crun" {
		t.Skipf("needs crun: %+v, %v", info.RuntimeName, err)
	}
	filter := func() []byte {
		id := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}}, nil)
		data, err := os.ReadFile(filepath.Join(b.cfg.Root, "run/r/skep", id, "seccomp.bpf"))
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	long, short := filter(), filter()
	if len(short) >= len(long) {
		t.Errorf("a filter of %d bytes became one of %d", len(long), len(short))
	}
	if files, err := filepath.Glob(filepath.Join(b.cfg.Root, "seccomp/*")); err != nil || len(files) != 1 {
		t.Errorf("kept filters: %v, %v", files, err)
	}
	const x32 = 0x40000000
	numbers := []uint32{x32 - 1, math.MaxUint32 - 1, math.MaxUint32}
	for n := range uint32(600) {
		numbers = append(numbers, n, x32+n)
	}
	archs := []uint32{0, unix.AUDIT_ARCH_X86_64, unix.AUDIT_ARCH_I386, unix.AUDIT_ARCH_AARCH64, unix.AUDIT_ARCH_ARM}
	arguments := []uint32{0, 8, unix.AF_ALG, unix.AF_VSOCK, unix.CLONE_NEWUSER, math.MaxUint32}
	if err := filtertest.Compare(long, short, archs, numbers, arguments); err != nil {
		t.Error(err)
	}
	const script = "grep Seccomp: /proc/self/status | tr -d '\\t'; busybox unshare -U true 2>&1; true"
	if got := b.output(t, script, container.Config{}, container.HostConfig{}); !strings.HasPrefix(got, "Seccomp:2") || !strings.Contains(got, "not permitted") {
		t.Errorf("a container says %q", got)
	}
	const mounts = "grep -E '^Seccomp' /proc/self/status | tr -d '\\t'; mount -t tmpfs x /tmp 2>/dev/null || echo refused"
	tracer := container.HostConfig{CapAdd: []string{"SYS_PTRACE"}} // which has another profile
	first := b.output(t, mounts, container.Config{}, tracer)
	if second := b.output(t, mounts, container.Config{}, tracer); second != first || !strings.Contains(first, "Seccomp:2") {
		t.Errorf("%q, then %q", first, second)
	}
}
