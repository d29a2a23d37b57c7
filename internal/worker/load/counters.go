package load

import (
	"bytes"
	"errors"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/runtime"
)

// counters is one reading of the kernel's counters for a container or the host. Unavailable values are -1.
type counters struct {
	cpu            int64 // nanoseconds
	memory         int64 // bytes
	received, sent int64 // bytes
}

// reader reads cgroup and proc files. It reuses its buffer to avoid allocations.
type reader struct {
	root string // path prefix; "" except in tests
	v2   bool
	buf  []byte
}

func newReader(root string) *reader {
	return &reader{root: root, v2: unix.Access(root+"/sys/fs/cgroup/cgroup.controllers", unix.F_OK) == nil, buf: make([]byte, 4096)}
}

// read returns a file's contents, valid until the next call, or nil if the file cannot be read.
func (r *reader) read(path ...string) []byte {
	fd, err := unix.Open(r.root+filepath.Join(path...), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	defer unix.Close(fd) //nolint:errcheck // read-only
	for n := 0; ; {
		if n == len(r.buf) {
			r.buf = append(r.buf, make([]byte, n)...)
		}
		got, err := unix.Read(fd, r.buf[n:])
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return nil
		}
		if got == 0 {
			return r.buf[:n]
		}
		n += got
	}
}

const cgroups = "/sys/fs/cgroup"

// cpu reads the CPU time of a container in nanoseconds, -1 if it is unknown.
func (r *reader) cpu(c runtime.RunningContainer) int64 {
	if !r.v2 {
		return number(r.read(cgroups, "cpuacct", c.Cgroup, "cpuacct.usage"))
	}
	return max(field(r.read(cgroups, c.Cgroup, "cpu.stat"), "usage_usec")*1000, -1)
}

// container reads the counters of a container.
func (r *reader) container(c runtime.RunningContainer) counters {
	out := counters{cpu: r.cpu(c), memory: -1, received: -1, sent: -1}
	var total, cache int64 // memory; the file cache is reclaimable
	if r.v2 {
		total = number(r.read(cgroups, c.Cgroup, "memory.current"))
		cache = field(r.read(cgroups, c.Cgroup, "memory.stat"), "inactive_file")
	} else {
		total = number(r.read(cgroups, "memory", c.Cgroup, "memory.usage_in_bytes"))
		cache = field(r.read(cgroups, "memory", c.Cgroup, "memory.stat"), "total_inactive_file")
	}
	if total >= 0 {
		out.memory = max(total-max(cache, 0), 0)
	}
	if c.OwnNetwork {
		out.received, out.sent = traffic(r.read("/proc", strconv.Itoa(c.Pid), "net/dev"), func(name []byte) bool { return string(name) != "lo" })
	}
	return out
}

// machine reads the host's counters. links names the network interfaces to include.
func (r *reader) machine(links map[string]bool) counters {
	out := counters{cpu: -1, memory: -1}
	line, _, _ := bytes.Cut(r.read("/proc/stat"), []byte("\n"))
	if f := bytes.Fields(line); len(f) > 7 {
		out.cpu = 0
		for _, i := range []int{1, 2, 3, 6, 7} { // user, nice, system, irq, softirq; not idle or steal
			const tick = 1e9 / 100
			out.cpu += max(number(f[i]), 0) * tick
		}
	}
	info := r.read("/proc/meminfo")
	if total, free := field(info, "MemTotal:"), field(info, "MemAvailable:"); total >= 0 && free >= 0 {
		out.memory = (total - free) << 10
	}
	out.received, out.sent = traffic(r.read("/proc/net/dev"), func(name []byte) bool { return links[string(name)] })
	return out
}

// number reads a decimal number, -1 if there is none.
func number(b []byte) int64 {
	digits := 0
	for digits < len(b) && b[digits] >= '0' && b[digits] <= '9' {
		digits++
	}
	n, err := strconv.ParseInt(string(b[:digits]), 10, 64)
	if err != nil { // no digits, or overflow
		return -1
	}
	return n
}

// field returns the number that follows name at the start of a line, or -1 if there is none.
func field(b []byte, name string) int64 {
	for line := range bytes.Lines(b) {
		if rest, ok := bytes.CutPrefix(line, []byte(name)); ok && len(rest) > 0 && rest[0] == ' ' {
			return number(bytes.TrimLeft(rest, " "))
		}
	}
	return -1
}

// traffic sums the bytes received and sent by the selected interfaces, given the contents of /proc/net/dev.
func traffic(b []byte, counts func(name []byte) bool) (received, sent int64) {
	if b == nil {
		return -1, -1
	}
	for line := range bytes.Lines(b) {
		name, rest, ok := bytes.Cut(line, []byte(":"))
		if !ok || !counts(bytes.TrimSpace(name)) {
			continue
		}
		if f := bytes.Fields(rest); len(f) > 8 {
			received, sent = received+max(number(f[0]), 0), sent+max(number(f[8]), 0)
		}
	}
	return received, sent
}
