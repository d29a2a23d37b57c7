package compose

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// privateFile creates a file in memory, for content that may contain passwords.
func privateFile() (*os.File, error) {
	fd, err := unix.MemfdCreate("compose", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), "compose"), nil
}

func pathOf(f *os.File) string { return fmt.Sprintf("/proc/self/fd/%d", f.Fd()) }

func discard(f *os.File) { _ = f.Close() } // released at process exit in any case
