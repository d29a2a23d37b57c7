package load

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/usagelog"
)

// noWeek returns a history that is never written.
func noWeek() *usagelog.Log { return usagelog.New("", nil) }

func TestFigures(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		n := rapid.Uint64Range(0, 4e12).Draw(t, "n")
		f := newFigure(n)
		if d := float64(f.value()) - float64(n); f == unknown || max(d, -d) > float64(n)/2000 {
			t.Errorf("%d is kept as %d", n, f.value())
		}
	})
	if f := newFigure(1 << 63); f == unknown || f.value() < 4e12 {
		t.Errorf("what is too large is kept as %d", f.value())
	}
}

// TestHistory compares a history with a list that keeps everything.
func TestHistory(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		h, all, step := new(history), map[int64]sample{}, int64(0)
		for range rapid.IntRange(1, 900).Draw(t, "samples") {
			n := rapid.Int64Range(1, 3).Draw(t, "steps")
			step += n + max(rapid.Int64Range(-400, 400).Draw(t, "pause")-390, 0)
			s := sample{cpu: figure(step), memory: figure(n)}
			h.add(step, n, s)
			for i := range n {
				all[step-i] = s
			}
		}
		for i := range int64(kept + 10) {
			want, ok := all[step-i]
			if !ok || i >= kept {
				want = unknownSample()
			}
			if got := h.at(step - i); got != want {
				t.Fatalf("%d steps before step %d: %v, want %v", i, step, got, want)
			}
		}
		if cap(h.ring) > kept {
			t.Errorf("room for %d samples", cap(h.ring))
		}
	})
}

// fakeMachine has the kernel's files of a machine with one container.
type fakeMachine struct {
	*testing.T

	root string
	v2   bool
}

func (m fakeMachine) write(path, text string) {
	m.Helper()
	path = filepath.Join(m.root, path)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		m.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		m.Fatal(err)
	}
}

// use sets the counters of the container with a given main process: seconds of CPU time, megabytes of memory besides 5
// reclaimable ones, and kilobytes received; twice as much is sent.
func (m fakeMachine) use(pid, seconds, megabytes, received int) {
	m.Helper()
	if m.v2 {
		m.write("sys/fs/cgroup/skep/c/cpu.stat", fmt.Sprintf("usage_usec %d\nuser_usec 1\n", seconds*1e6))
		m.write("sys/fs/cgroup/skep/c/memory.current", fmt.Sprintln((megabytes+5)<<20))
		m.write("sys/fs/cgroup/skep/c/memory.stat", fmt.Sprintf("anon 7\ninactive_file %d\n", 5<<20))
	} else {
		m.write("sys/fs/cgroup/cpuacct/skep/c/cpuacct.usage", fmt.Sprintln(seconds*1e9))
		m.write("sys/fs/cgroup/memory/skep/c/memory.usage_in_bytes", fmt.Sprintln((megabytes+5)<<20))
		m.write("sys/fs/cgroup/memory/skep/c/memory.stat", fmt.Sprintf("inactive_file 3\ntotal_inactive_file %d\n", 5<<20))
	}
	m.write(fmt.Sprintf("proc/%d/net/dev", pid), fmt.Sprintf("Inter-|   Receive\n face |bytes    packets\n"+
		"    lo: 99999999 1 0 0 0 0 0 0 99999999 1 0 0 0 0 0 0\n  eth0: %d 1 0 0 0 0 0 0 %d 1 0 0 0 0 0 0\n", received*1000, received*2000))
}

// Values are the usage over ten seconds, even if counters reset.
func TestRates(t *testing.T) {
	t.Parallel()
	for _, v2 := range []bool{false, true} {
		t.Run(fmt.Sprintf("cgroup2=%t", v2), func(t *testing.T) {
			t.Parallel()
			m := fakeMachine{t, t.TempDir(), v2}
			if v2 {
				m.write("sys/fs/cgroup/cgroup.controllers", "cpu memory\n")
			}
			m.write("proc/stat", "cpu  100 0 0 0 0 0 0 0 0 0\n")
			m.write("proc/meminfo", "MemTotal:       3000 kB\nMemFree:  1 kB\nMemAvailable:   1000 kB\n")
			m.write("proc/net/dev", "eth0: 1000 1 0 0 0 0 0 0 500 1 0 0 0 0 0 0\nveth1: 9 1 0 0 0 0 0 0 9 1 0 0 0 0 0 0\n")
			var running []runtime.RunningContainer
			k := newKeeper(func() []runtime.RunningContainer { return running }, m.root, noWeek())
			k.links = map[string]bool{"eth0": true}
			runs := func(pid int) {
				running = []runtime.RunningContainer{
					{ID: "c", Name: "web.1", TaskID: "t", ServiceID: "s", Cgroup: "/skep/c", Pid: pid, OwnNetwork: true},
				}
			}
			check := func(at int, want string) {
				t.Helper()
				k.sample(time.Duration(at) * time.Second)
				var got []string
				for _, c := range k.Answer(&skepv1.LoadQuery{Figures: 1}).GetContainers() {
					h := c.GetHour()
					got = append(got, fmt.Sprintf("%g cpus %gM %gB/s %gB/s", h.GetCpus()[0], h.GetMemoryBytes()[0]/(1<<20),
						h.GetReceivedBytesPerSecond()[0], h.GetSentBytesPerSecond()[0]))
				}
				if text := strings.Join(got, ", "); text != want {
					t.Errorf("after %d s: %q, want %q", at, text, want)
				}
			}
			runs(7)
			m.use(7, 1000, 64, 100)
			check(0, "-1 cpus 64M -1B/s -1B/s") // found by the daemon: its usage in the last ten seconds is unknown
			m.use(7, 1005, 32, 110)
			check(10, "0.5 cpus 32M 1000B/s 2000B/s")
			m.use(7, 1025, 32, 110)
			check(20, "2 cpus 32M 0B/s 0B/s")
			runs(8) // it restarted: with new counters, but in its old network
			m.use(8, 1, 8, 120)
			check(30, "0.1 cpus 8M 1000B/s 2000B/s")
			m.use(8, 11, 8, 20) // one of its networks is gone, with what was counted there
			check(40, "1 cpus 8M -1B/s -1B/s")
			m.use(8, 41, 8, 50) // the host was suspended for a while
			check(70, "1 cpus 8M 1000B/s 2000B/s")
			if got := k.Answer(&skepv1.LoadQuery{Figures: 9}).GetContainers()[0].GetHour().GetCpus(); !slices.Equal(got,
				[]float32{-1, -1, 0.5, 2, 0.1, 1, 1, 1, 1}) {
				t.Errorf("the last 90 s: %v", got)
			}
			running = nil
			check(80, "")
			runs(9)
			m.use(9, 2, 8, 60)
			check(90, "0.2 cpus 8M 1000B/s 2000B/s")
			if got := k.Answer(&skepv1.LoadQuery{Figures: 3}).GetContainers()[0].GetHour().GetCpus(); !slices.Equal(got, []float32{1, -1, 0.2}) {
				t.Errorf("after a pause: %v", got)
			}
			if got := k.Answer(&skepv1.LoadQuery{Figures: 3, ServiceIds: []string{"other"}}).GetContainers(); len(got) > 0 {
				t.Errorf("of another service: %v", got)
			}

			m.write("proc/stat", "cpu  600 100 300 9999 9999 50 50 7777 0 0\n")
			m.write("proc/net/dev", "eth0: 21000 1 0 0 0 0 0 0 10500 1 0 0 0 0 0 0\nveth1: 99999 1 0 0 0 0 0 0 9 1 0 0 0 0 0 0\n")
			k.sample(100 * time.Second)
			if n := k.Answer(&skepv1.LoadQuery{Figures: 1}).GetNode(); n.GetCpus()[0] != 1 || n.GetMemoryBytes()[0] != 2000<<10 ||
				n.GetReceivedBytesPerSecond()[0] != 2000 || n.GetSentBytesPerSecond()[0] != 1000 {
				t.Errorf("the node: %v", n)
			}
		})
	}
}

// Exited containers are dropped after an hour, or when there are too many.
func TestManyContainers(t *testing.T) {
	t.Parallel()
	n := 0
	k := newKeeper(func() (list []runtime.RunningContainer) {
		for i := range 10 { // each lives for one sample
			list = append(list, runtime.RunningContainer{ID: fmt.Sprint(n, "-", i), Pid: n + 1})
		}
		return append(list, runtime.RunningContainer{ID: "stays", Pid: 1})
	}, t.TempDir(), noWeek())
	for ; n < kept+20; n++ {
		k.sample(time.Duration(n) * Every)
		if n == 50 && len(k.containers) != 511 {
			t.Errorf("%d containers after some minutes", len(k.containers))
		}
	}
	if len(k.containers) != maxKept || k.containers["stays"] == nil || k.containers["0-0"] != nil {
		t.Errorf("%d containers after an hour", len(k.containers))
	}
}

// BenchmarkSample reads the counters of this machine as often as a node with ten containers does in ten seconds.
func BenchmarkSample(b *testing.B) {
	self := runtime.RunningContainer{Pid: os.Getpid(), OwnNetwork: true}
	k := newKeeper(func() (list []runtime.RunningContainer) {
		for i := range 10 {
			self.ID = fmt.Sprint(i)
			list = append(list, self)
		}
		return list
	}, "", noWeek())
	k.links = outerLinks()
	at := time.Duration(0)
	b.ReportAllocs()
	for b.Loop() {
		k.sample(at)
		at += Every
	}
}
