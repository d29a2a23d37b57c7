package containerd_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/shortfilter/filtertest"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/supervise"
)

// TestRuntimes: a container gets the runtime that it names. Under each, a system call that is newer than the profile
// fails with ENOSYS, for the first container too, and one that the profile refuses with EPERM.
func TestRuntimes(t *testing.T) {
	slow.Skip(t)
	b := newBench(t, nil).withBusybox(t)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	if os.Getenv("CGO_ENABLED") == "1" {
		t.Skip("needs a static test program")
	}
	for runtime, state := range map[string]string{"crun": "status", "runc": "state.json"} {
		if _, err := exec.LookPath(runtime); err != nil {
			t.Skipf("needs %s", runtime)
		}
		id := b.run(t, &container.Config{Cmd: []string{"sh", "-c", "/probe; exec sleep 1000"}, Env: []string{probeCalls + "=1"}},
			&container.HostConfig{Runtime: runtime, Binds: []string{self + ":/probe:ro"}})
		until(t, "it has made its calls", func() bool { return strings.HasSuffix(b.logs(t, id), "\n") })
		if got := b.logs(t, id); got != "ENOSYS EPERM\n" {
			t.Errorf("%s: %q", runtime, got)
		}
		if _, err := os.Stat(filepath.Join(b.cfg.Root, "run/r/skep", id, state)); err != nil {
			t.Errorf("%s does not run the container: %v", runtime, err)
		}
	}
}

// probeCalls in the environment makes the test program print the errors of an unknown and a refused system call.
const probeCalls = "SKEP_PROBE_CALLS"

func printCallErrors() {
	_, _, unknown := unix.Syscall(900, 0, 0, 0)
	_, _, refused := unix.Syscall(unix.SYS_KEYCTL, 0, 0, 0)
	fmt.Println(unix.ErrnoName(unknown), unix.ErrnoName(refused))
}

// TestSeccompCache: a profile is compiled once, and its short filter confines as well.
func TestSeccompCache(t *testing.T) {
	slow.Skip(t)
	b := newBench(t, nil).withBusybox(t)
	if info, err := b.Info(t.Context()); err != nil || info.RuntimeName != "crun" {
		t.Skipf("needs crun: %+v, %v", info.RuntimeName, err)
	}
	id := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}}, nil)
	state := filepath.Join(b.cfg.Root, "run/r/skep", id)
	short, err := os.ReadFile(filepath.Join(state, "seccomp.bpf"))
	if err != nil {
		t.Fatal(err)
	}
	long := b.compile(t, filepath.Join(state, "config.json"))
	if len(short) >= len(long) {
		t.Errorf("a filter of %d bytes became one of %d", len(long), len(short))
	}
	b.run(t, &container.Config{Cmd: []string{"true"}}, nil)
	if files, err := filepath.Glob(filepath.Join(b.cfg.Root, "seccomp/*")); err != nil || len(files) != 1 {
		t.Errorf("kept filters: %v, %v", files, err)
	}
	const x32, known = 0x40000000, 440 // every supported libseccomp has the calls below
	var numbers []uint32
	for n := range uint32(known) {
		numbers = append(numbers, n, x32+n)
	}
	arguments := []uint32{0, 8, unix.AF_ALG, unix.AF_VSOCK, unix.CLONE_NEWUSER, math.MaxUint32}
	if err := errors.Join(filtertest.Compare(long, short, []uint32{0, unix.AUDIT_ARCH_X86_64}, numbers, arguments),
		filtertest.Compare(long, short, []uint32{unix.AUDIT_ARCH_I386, unix.AUDIT_ARCH_AARCH64, unix.AUDIT_ARCH_ARM},
			slices.DeleteFunc(numbers, func(n uint32) bool { return n >= x32 }), arguments)); err != nil {
		t.Error(err)
	}
	const script = "grep Seccomp: /proc/self/status | tr -d '\\t'; busybox unshare -U true 2>&1; true"
	if got := b.output(t, script, container.Config{}, container.HostConfig{}); !strings.HasPrefix(got, "Seccomp:2") ||
		!strings.Contains(got, "not permitted") {
		t.Errorf("a container says %q", got)
	}
	const mounts = "grep -E '^Seccomp' /proc/self/status | tr -d '\\t'; mount -t tmpfs x /tmp 2>/dev/null || echo refused"
	tracer := container.HostConfig{CapAdd: []string{"SYS_PTRACE"}} // which has another profile
	first := b.output(t, mounts, container.Config{}, tracer)
	if second := b.output(t, mounts, container.Config{}, tracer); second != first || !strings.Contains(first, "Seccomp:2") {
		t.Errorf("%q, then %q", first, second)
	}
}

// compile returns what crun itself makes of the profile in a specification.
func (b *bench) compile(t *testing.T, file string) []byte {
	t.Helper()
	var spec specs.Spec
	text, err := os.ReadFile(file)
	if err := errors.Join(err, json.Unmarshal(text, &spec)); err != nil {
		t.Fatal(err)
	}
	bin := binDir(t)
	choice := supervise.Choice{
		Name: "crun", Init: bin + "/skep-init", Shim: bin + "/containerd-shim-skep-v1", Scratch: b.cfg.Root, CgroupParent: b.cfg.CgroupParent,
	}
	crun, err := supervise.Choose(t.Context(), choice)
	if err != nil {
		t.Fatal(err)
	}
	filter, err := crun.CompileFilter(t.Context(), choice, spec.Linux.Seccomp)
	if err != nil {
		t.Fatal(err)
	}
	return filter
}
