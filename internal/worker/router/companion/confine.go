package companion

import (
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// unprivilegedID is the ID of the user nobody and its group.
const unprivilegedID = 65534

// confine makes root the root directory of all threads, and drops their privileges. The process keeps only the files
// that it has open. The daemon has already set no_new_privs, which a running Go program cannot do for all its threads.
func confine(root string) error {
	// Clients can make this process grow, so it must not inherit the daemon's protection from the OOM killer.
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("0"), 0) // best effort
	for _, step := range []struct {
		name string
		do   func() error
	}{
		{"change the root directory", func() error { return unix.Chroot(root) }},
		{"change the working directory", func() error { return unix.Chdir("/") }},
		{"drop the supplementary groups", func() error { return syscall.Setgroups(nil) }},
		{"change the group", func() error { return syscall.Setresgid(unprivilegedID, unprivilegedID, unprivilegedID) }},
		{"change the user", func() error { return syscall.Setresuid(unprivilegedID, unprivilegedID, unprivilegedID) }},
		// The memory holds private keys. This comes last, because a change of user resets the flag.
		{"disable core dumps", func() error { return unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) }},
	} {
		if err := step.do(); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
	}
	return nil
}
