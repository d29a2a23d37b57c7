package growth

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// cost is what one run of a step has used.
type cost struct {
	clients, node, wall time.Duration
	peakBytes           int
}

func (c cost) cpu() time.Duration { return c.clients + c.node }

// meter measures with cgroups of version 1 or 2, which also count the processes that have ended.
type meter struct {
	root string
	// cgroups are the directories of the test with its descendants, and of the containers.
	cgroups []string
}

// newMeter moves the test into a new cgroup, which the daemons and the clients then inherit.
func newMeter(t *testing.T) *meter {
	t.Helper()
	root, membership := "/sys/fs/cgroup/cpuacct", `cpuacct[^:]*:(.*)`
	if _, err := os.Stat(root); err != nil {
		root, membership = "/sys/fs/cgroup", `0::(.*)`
	}
	former := root + regexp.MustCompile(membership).FindStringSubmatch(read("/proc/self/cgroup"))[1]
	dir, err := os.MkdirTemp(root, "skep-e2e-cpu-") //nolint:usetesting // it is a cgroup
	if err != nil {
		t.Fatal(err)
	}
	enter := func(cgroup string) {
		if err := os.WriteFile(filepath.Join(cgroup, "cgroup.procs"), []byte(strconv.Itoa(os.Getpid())), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		enter(former)
		harness.Eventually(t, time.Minute, "the cgroup is empty", func() error { return os.Remove(dir) })
	})
	enter(dir)
	return &meter{root: root, cgroups: []string{dir}}
}

// addContainers includes the containers of a swarm.
func (m *meter) addContainers(s *harness.Swarm) {
	m.cgroups = append(m.cgroups, filepath.Join(m.root, "skep-dev", s.Name))
}

// read returns "" for the file of a process or a cgroup that does not exist.
func read(file string) string {
	text, _ := os.ReadFile(file)
	return string(text)
}

// cpuTime returns the CPU time so far, without that of the test itself.
func (m *meter) cpuTime(t *testing.T) (clients, node time.Duration) {
	t.Helper()
	var all time.Duration
	for _, dir := range m.cgroups {
		var nanoseconds, microseconds int64 // each version has one of the files
		_, _ = fmt.Sscan(read(dir+"/cpuacct.usage"), &nanoseconds)
		_, _ = fmt.Sscanf(read(dir+"/cpu.stat"), "usage_usec %d", &microseconds)
		all += time.Duration(nanoseconds + 1000*microseconds)
	}
	own, clients := harness.CPUTime(t, os.Getpid())
	return clients, all - own - clients
}

// memory returns the anonymous resident memory of all processes but the test.
func (m *meter) memory() (bytes int) {
	for _, top := range m.cgroups {
		_ = filepath.WalkDir(top, func(dir string, e fs.DirEntry, err error) error {
			if err != nil || !e.IsDir() {
				return nil //nolint:nilerr // containers come and go
			}
			for pid := range strings.FieldsSeq(read(dir + "/cgroup.procs")) {
				var size, resident, shared int
				if _, err := fmt.Sscan(read("/proc/"+pid+"/statm"), &size, &resident, &shared); err == nil && pid != strconv.Itoa(os.Getpid()) {
					bytes += (resident - shared) * os.Getpagesize()
				}
			}
			return nil
		})
	}
	return bytes
}

// awaitQuiet waits until the node uses less than a fifth of a core, or for ten seconds.
func (m *meter) awaitQuiet(t *testing.T) {
	t.Helper()
	const period = 200 * time.Millisecond
	for range 10 * time.Second / period {
		_, before := m.cpuTime(t)
		time.Sleep(period)
		if _, after := m.cpuTime(t); after-before < period/5 {
			return
		}
	}
}

// measure returns the mean cost of an action, including the work that it leaves to the node.
func (m *meter) measure(t *testing.T, rounds int, action func()) cost {
	t.Helper()
	done, peak := make(chan struct{}), make(chan int, 1)
	go func() {
		for highest := 0; ; {
			select {
			case <-time.After(100 * time.Millisecond):
				highest = max(highest, m.memory())
			case <-done:
				peak <- highest
				return
			}
		}
	}()
	clientsBefore, nodeBefore := m.cpuTime(t)
	began := time.Now()
	action()
	wall := time.Since(began)
	m.awaitQuiet(t)
	clients, node := m.cpuTime(t)
	close(done)
	n := time.Duration(rounds)
	return cost{clients: (clients - clientsBefore) / n, node: max(node-nodeBefore, 0) / n, wall: wall / n, peakBytes: <-peak}
}
