package shortfilter

import (
	"slices"

	"golang.org/x/sys/unix"
)

const (
	// unassigned is a number that no architecture has given to a system call, so it gets a profile's default.
	unassigned = 1 << 29
	// longestGap is more than the numbers that any table of system calls spans. A longer run of default answers lies
	// beyond the end of a table: x32 and the private calls of ARM have tables of their own.
	longestGap = 1000
)

// WithENOSYS returns a shortened filter that answers ENOSYS instead of its default refusal for calls above the highest
// one that it knows, as runc's filters do. Programs then fall back to older calls.
func WithENOSYS(filter []byte) []byte {
	return rewrite(filter, func(numbers []span) {
		at := slices.IndexFunc(numbers, func(s span) bool { return s.last >= unassigned })
		usual := numbers[at].does
		if at == 0 || !refuses(usual[0]) { // it knows no call of this architecture, or allows unknown ones
			return
		}
		for i := 1; i < len(numbers); i++ {
			if numbers[i].last-numbers[i-1].last > longestGap && slices.Equal(numbers[i].does, usual) {
				numbers[i].does = []instruction{{Code: answer, K: unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)}}
			}
		}
	})
}

func refuses(in instruction) bool {
	refusals := []uint32{unix.SECCOMP_RET_ERRNO, unix.SECCOMP_RET_TRAP, unix.SECCOMP_RET_KILL_THREAD, unix.SECCOMP_RET_KILL_PROCESS}
	return in.Code == answer && slices.Contains(refusals, in.K&unix.SECCOMP_RET_ACTION_FULL)
}
