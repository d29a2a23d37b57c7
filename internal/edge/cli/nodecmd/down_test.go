package nodecmd

import (
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/skep-dev/skep/internal/platform/process"
)

// TestHelpersOfGuests checks that the same paths do not make a guest's shim one of this node.
func TestHelpersOfGuests(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can create namespaces")
	}
	dir := t.TempDir()
	for _, c := range []struct {
		setup string
		flags uintptr
		own   bool
	}{{"true", 0, true}, {`mount -t tmpfs guest "$0"`, 0, false}, {"true", syscall.CLONE_NEWPID, false}} {
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", c.setup+"; echo; exec sleep 60", dir)
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: c.flags, Unshareflags: syscall.CLONE_NEWNS}
		ready, _ := cmd.StdoutPipe()
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Wait() })
		if _, err := ready.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		shim := process.Entry{Process: process.Process{PID: cmd.Process.Pid}, Args: []string{"containerd-shim", dir + "/socket"}}
		if got := helperOf(shim, dir); got != c.own {
			t.Errorf("%+v: %t", c, got)
		}
	}
}
