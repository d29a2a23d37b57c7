package faults

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/e2e/harness"
)

// soakFault is one kind of fault. It begins with start and ends with stop, after a random number of seconds between
// least and most.
type soakFault struct {
	name        string
	start, stop func(s *soak, node string) // stop may be nil
	least, most int
	nodes       func(*soak) []string // the nodes that it can hit; nil means all

	force   bool // it removes a node, its network or a container, so requests in flight may be lost
	stale   bool // the node's data plane gets no updates meanwhile
	stops   bool // it may stop the node's containers
	offline bool // the node cannot be reached meanwhile
}

// The faults that other code refers to.
const (
	soakDaemonAway = "daemon killed, away for 5 to 20 s"
	soakCut        = "cable pulled for 3 to 15 s"
	soakLongCut    = "cable pulled for 70 s or longer"
	soakReboot     = "clean reboot"
	soakPowerLost  = "power lost"
	soakCrash      = "programs exit with 1"
	soakKill       = "container killed"
	soakKillFenced = "fenced task's container killed"
)

func soakFaults() []soakFault {
	dev := func(command string, flags ...string) func(*soak, string) {
		return func(s *soak, node string) { s.Dev(s.t, command, node, flags...) }
	}
	signal := func(signal unix.Signal) func(*soak, string) {
		return func(s *soak, node string) { s.signal(node, signal) }
	}
	container := func(service string, command ...string) func(*soak, string) {
		return func(s *soak, node string) { s.onContainer(node, service, command...) }
	}
	running := func(service string) func(*soak) []string {
		return func(s *soak) []string { return s.nodesWith(service) }
	}
	small := func(s *soak) []string { return []string{s.small} }
	// The small disk would be gone after a loss of power or a reboot.
	notSmall := func(s *soak) []string {
		return slices.DeleteFunc(slices.Concat(s.ByRole("manager"), s.ByRole("worker")), func(node string) bool { return node == s.small })
	}
	return []soakFault{
		{name: "daemon killed, started at once", start: dev("kill"), stop: dev("start"), stale: true},
		{name: soakDaemonAway, start: dev("kill"), stop: dev("start"), least: 5, most: 20, stale: true},
		{name: "daemon stopped, away for 5 to 20 s", start: (*soak).stopDaemon, stop: dev("start"), least: 5, most: 20, stale: true},
		{name: "daemon paused for 3 to 12 s", start: signal(unix.SIGSTOP), stop: signal(unix.SIGCONT), least: 3, most: 12, stale: true},
		{name: "leader's daemon killed", start: dev("kill"), stop: dev("start"), most: 5, nodes: (*soak).leaderOnly, stale: true},
		{name: "containerd killed", start: (*soak).killContainerd},
		{name: "API socket removed", start: (*soak).removeSocket},
		{name: "disk full for 10 s", start: (*soak).fillDisk, stop: (*soak).freeDisk, least: 10, most: 10, nodes: small},
		{name: "task database cut in half", start: (*soak).damageTasks, stop: dev("start"), stale: true},
		{name: "twenty hasty updates", start: (*soak).hurry},
		{name: "drained and active again", start: (*soak).drain, stop: (*soak).activate, least: 1, most: 6, stops: true},
		{name: soakKillFenced, start: container("single", "kill"), nodes: running("single")},
		{name: "fenced task's container restarted", start: container("single", "restart", "-t", "1"), nodes: running("single")},
		{name: soakCrash, start: func(s *soak, node string) { s.observer.crash(node) }, stops: true},
		{name: soakCut, start: dev("cut"), stop: dev("heal"), least: 3, most: 15, force: true, offline: true},
		{name: soakLongCut, start: dev("cut"), stop: (*soak).healAfterFailover, least: 70, most: 70, force: true, stops: true, offline: true},
		{
			name: soakPowerLost, start: dev("kill", "--containers"), stop: dev("start"), least: 1, most: 10, nodes: notSmall, force: true,
			stops: true, offline: true,
		},
		{
			name: soakReboot, start: func(s *soak, node string) { shutDownNode(s.t, s.Swarm, node) }, stop: dev("start"), least: 1,
			most: 5, nodes: notSmall, force: true, stops: true,
		},
		{name: soakKill, start: container("web", "kill"), nodes: running("web"), force: true},
	}
}

// smallDiskSize has space for the images and a few logs, plus the 512 MiB below which status reports low disk space.
const smallDiskSize = "1536m"

// smallDisk gives a node its own tmpfs, which the test can fill.
func (s *soak) smallDisk(node string) {
	t := s.t
	t.Helper()
	s.Dev(t, "kill", node, "--containers")
	data := filepath.Join(s.Node(t, node).Dir, "data")
	if err := os.Rename(data, data+".before"); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(data, 0o711); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("tmpfs", data, "tmpfs", 0, "mode=711,size="+smallDiskSize); err != nil {
		t.Fatal(err)
	}
	harness.Run(t, "cp", "-a", data+".before/.", data)
	if err := os.RemoveAll(data + ".before"); err != nil {
		t.Fatal(err)
	}
	s.Dev(t, "start", node)
	s.Refresh(t)
	s.WantReady(t, s.ByRole("manager")[0], node)
}

// signal sends the daemon of a node a signal and returns its process.
func (s *soak) signal(node string, signal unix.Signal) int {
	s.t.Helper()
	s.Refresh(s.t)
	pid := s.Node(s.t, node).PID
	if pid <= 0 {
		s.t.Fatalf("%s has no daemon", node)
	}
	if err := unix.Kill(pid, signal); err != nil {
		s.t.Fatalf("signal %s to the daemon of %s: %v", signal, node, err)
	}
	return pid
}

func (s *soak) stopDaemon(node string) {
	pid := s.signal(node, unix.SIGTERM)
	harness.Eventually(s.t, time.Minute, "the daemon of "+node+" stops", func() error {
		if unix.Kill(pid, 0) == nil {
			return errors.New("it runs")
		}
		return nil
	})
}

func (s *soak) leaderOnly() []string {
	leader := ""
	harness.Eventually(s.t, time.Minute, "there is a leader", func() error {
		var err error
		leader, err = s.Leader(s.t, s.via)
		return err
	})
	return []string{leader}
}

// killContainerd kills the containerd of a node, which its daemon supervises.
func (s *soak) killContainerd(name string) {
	node := s.Node(s.t, name)
	all, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
	for _, path := range all {
		line, err := os.ReadFile(path)
		if err != nil || !bytes.Contains(line, []byte("/skep-containerd\x00")) || !bytes.Contains(line, []byte(node.Dir)) {
			continue
		}
		var pid int
		if _, err := fmt.Sscan(filepath.Base(filepath.Dir(path)), &pid); err != nil {
			s.t.Fatal(err)
		}
		if err := unix.Kill(pid, unix.SIGKILL); err != nil {
			s.t.Fatal(err)
		}
		return
	}
	s.t.Errorf("%s has no containerd", node.Name)
}

func (s *soak) removeSocket(node string) {
	if err := os.Remove(s.Node(s.t, node).Socket); err != nil {
		s.t.Error(err)
	}
}

// fillDisk fills a node's disk completely and causes a write to its log.
func (s *soak) fillDisk(node string) {
	f, err := os.Create(filepath.Join(s.Node(s.t, node).Dir, "data", "full"))
	if err != nil {
		s.t.Fatal(err)
	}
	block := make([]byte, 1<<20)
	for size := len(block); size >= 512; {
		if _, err := f.Write(block[:size]); err != nil {
			size /= 2
		}
	}
	_ = f.Close() // the disk is full
	s.updates++
	s.update("web", "--label-add", fmt.Sprint("n=", s.updates)) // does not affect its tasks
}

func (s *soak) freeDisk(node string) {
	if err := os.Remove(filepath.Join(s.Node(s.t, node).Dir, "data", "full")); err != nil {
		s.t.Fatal(err)
	}
}

// damageTasks kills a node's daemon and truncates its task database to half.
func (s *soak) damageTasks(node string) {
	s.Dev(s.t, "kill", node)
	path := filepath.Join(s.Node(s.t, node).Dir, "data", "swarm", "worker", "tasks.db")
	info, err := os.Stat(path)
	if err == nil {
		err = os.Truncate(path, info.Size()/2)
	}
	if err != nil {
		s.t.Error(err)
	}
}

// hurry updates web twenty times without waiting for any of them.
func (s *soak) hurry(string) {
	for range 20 {
		s.updates++
		harness.Eventually(s.t, time.Minute, "an update is accepted", func() error {
			return updateRapidly(s.t, s.Swarm, s.via, "web", fmt.Sprint("N=", s.updates))
		})
		time.Sleep(time.Duration(s.r.IntN(400)) * time.Millisecond)
	}
}

func (s *soak) drain(node string) {
	s.observer.allowMoves(node, time.Now())
	s.retry("node", "update", "--availability", "drain", node)
}

func (s *soak) activate(node string) { s.retry("node", "update", "--availability", "active", node) }

func (s *soak) healAfterFailover(node string) {
	s.wantFailover(node)
	s.Dev(s.t, "heal", node)
}

// onContainer runs a docker command on one container of a service. The node may refuse it, and the other fault of the
// round may have taken the container away.
func (s *soak) onContainer(node, service string, command ...string) {
	ids := strings.Fields(s.Docker(s.t, node, "ps", "-q", "--filter", "label=com.docker.swarm.service.name="+service))
	if len(ids) == 0 {
		s.t.Logf("%s has no container of %s any more", node, service)
		return
	}
	slices.Sort(ids)
	if _, err := s.TryDocker(s.t, time.Minute, node, slices.Concat(command, []string{ids[s.r.IntN(len(ids))]})...); err != nil {
		s.t.Logf("docker %s on %s: %v", command[0], node, err)
	}
}
