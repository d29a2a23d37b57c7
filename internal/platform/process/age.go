package process

import (
	"time"

	"golang.org/x/sys/unix"
)

// ticks is USER_HZ, the number of clock ticks per second in a process's start time. It is the same on every kernel.
const ticks = 100

// Age returns how long the process has run. It uses CLOCK_BOOTTIME, so changes to the wall clock have no effect.
func (p Process) Age() time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &now); err != nil {
		return 0
	}
	return max(0, time.Duration(now.Nano())-time.Duration(p.Ticks)*(time.Second/ticks))
}
