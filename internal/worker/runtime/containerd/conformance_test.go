package containerd_test

import (
	"fmt"
	"os"
	"testing"

	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime/conformance"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd"
)

func TestConformance(t *testing.T) {
	slow.Skip(t)
	conforms(t, newBench(t, nil).withBusybox(t))
}

func TestConformanceInUserNamespaces(t *testing.T) {
	slow.Skip(t)
	b := newBench(t, func(c *containerd.Config) {
		c.Settings.UserNSRemap = "default"
		if err := os.Chmod(c.Root, 0o711); err != nil {
			t.Fatal(err)
		}
	})
	conforms(t, b.withBusybox(t))
}

func conforms(t *testing.T, b *bench) {
	t.Helper()
	sh := func(format string, args ...any) []string { return []string{"sh", "-c", fmt.Sprintf(format, args...)} }
	p := conformance.Programs{
		Image:       "busybox:latest",
		Forever:     sh("trap 'exit 0' TERM; while :; do sleep 0.05; done"),
		IgnoresStop: sh("trap '' TERM; while :; do sleep 0.05; done"),
		Exit:        func(code int) []string { return sh("exit %d", code) },
		Print:       func(out, err string) []string { return sh("echo %s; echo %s >&2", out, err) },
		Missing:     []string{"/nowhere"},
	}
	for _, c := range conformance.Cases() {
		t.Run(c.Name, func(t *testing.T) { c.Run(t, b, p) })
	}
}
