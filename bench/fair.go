package main

import (
	"context"
	"fmt"
	"math"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/backoff"
)

// settle waits until the machine is idle, for five seconds at most. Engines and the kernel go on tidying up after
// containers are gone, and whoever has the next turn would pay for it.
func settle(ctx context.Context) error {
	const look, looks = 200 * time.Millisecond, 25
	unix.Sync()
	before := math.Inf(1)
	for range looks {
		text, err := os.ReadFile("/proc/uptime")
		if err != nil {
			return err
		}
		var up, idle float64 // seconds, the second of all processors
		if _, err := fmt.Sscan(string(text), &up, &idle); err != nil {
			return fmt.Errorf("read /proc/uptime: %w", err)
		}
		if idle-before >= (float64(runtime.NumCPU())-0.15)*look.Seconds() {
			break
		}
		before = idle
		if err := backoff.Sleep(ctx, look); err != nil {
			return err
		}
	}
	return nil
}

// keepApart asks ext4 to give each directory in dir its own part of the disk, as `chattr +T` does. Without a journal, ext4
// steps over all inodes nearby that were freed in the last minute, for each new file: one contestant would pay for what
// another has removed.
func keepApart(dir string) {
	const topDir = 0x20000 // FS_TOPDIR_FL
	f, err := os.Open(dir)
	if err != nil {
		return // as whoever uses it will notice
	}
	defer f.Close()
	if flags, err := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS); err == nil {
		_ = unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, int(flags|topDir)) // other file systems need none
	}
}
