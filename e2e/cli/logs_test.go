package cli

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// followed is what `skep logs -f` has printed.
type followed struct {
	mu    sync.Mutex
	lines map[string][]int // the numbers that each task printed, by "task@node"
	notes string
}

// followLogs runs `skep logs -f` until the test ends.
func followLogs(t *testing.T, s *harness.Swarm, node string, args ...string) *followed {
	t.Helper()
	f := &followed{lines: map[string][]int{}}
	ctx, cancel := context.WithCancel(context.Background())
	command := exec.CommandContext(ctx, harness.SkepBinary(t),
		append([]string{"-H", "unix://" + s.Node(t, node).Socket, "--json", "logs", "-f"}, args...)...)
	out, err := command.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	notes, err := command.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	var reading sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		reading.Wait()
		_ = command.Wait()
	})
	reading.Go(func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			var l struct{ Task, Line string }
			var n int
			if json.Unmarshal(lines.Bytes(), &l) == nil {
				if _, err := fmt.Sscanf(l.Line, "line %d", &n); err == nil {
					f.mu.Lock()
					f.lines[l.Task] = append(f.lines[l.Task], n)
					f.mu.Unlock()
				}
			}
		}
	})
	reading.Go(func() {
		for lines := bufio.NewScanner(notes); lines.Scan(); {
			f.mu.Lock()
			f.notes += lines.Text() + "\n"
			f.mu.Unlock()
		}
	})
	return f
}

// from returns how many lines of a node's task have arrived, and any problem with them.
func (f *followed) from(node string) (count int, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for task, numbers := range f.lines {
		if !strings.HasSuffix(task, "@"+node) {
			continue
		}
		for i, n := range numbers {
			if n != i {
				return len(numbers), fmt.Errorf("%s: line %d came where %d was due", task, n, i)
			}
		}
		return len(numbers), nil
	}
	return 0, nil
}

// TestLogs checks that logs from all nodes continue, complete and without duplicates, while a node is unreachable and
// when the leader is killed. Searches run on the nodes.
func TestLogs(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 3, 1)
	s.LoadImages(t)
	leader, err := s.Leader(t, "m2")
	if err != nil {
		t.Fatal(err)
	}
	asked := "m2"
	if leader == asked {
		asked = "m3"
	}
	s.Docker(t, asked, "service", "create", "--detach", "--name", "talk", "--mode", "global", testimage.V1, "log")
	s.WantRunning(t, asked, "talk", 4, time.Minute)
	f := followLogs(t, s, asked, "--stdout", "talk")
	more := func(what string, nodes ...string) {
		t.Helper()
		for _, node := range nodes {
			before, _ := f.from(node)
			harness.Eventually(t, 20*time.Second, what+": lines of "+node+" come", func() error {
				if now, _ := f.from(node); now < before+3 {
					return fmt.Errorf("%d lines, before %d", now, before)
				}
				return nil
			})
		}
	}
	more("at first", "m1", "m2", "m3", "w1")

	silent := s.Node(t, "w1").PID
	if err := unix.Kill(silent, unix.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	defer unix.Kill(silent, unix.SIGCONT)
	harness.Eventually(t, 15*time.Second, "the unreachable node is reported", func() error {
		f.mu.Lock()
		defer f.mu.Unlock()
		return harness.Contains(f.notes, "node w1 ")
	})
	more("a node is silent", "m1", "m2", "m3")

	s.Dev(t, "kill", leader)
	var rest []string
	for _, m := range s.ByRole("manager") {
		if m != leader {
			rest = append(rest, m)
		}
	}
	more("the leader was killed", rest...)
	if err := unix.Kill(silent, unix.SIGCONT); err != nil {
		t.Fatal(err)
	}
	more("the silent node is back", "w1")
	for _, node := range append(rest, "w1") {
		if _, err := f.from(node); err != nil {
			t.Error(err)
		}
	}

	s.WantReady(t, asked, "w1") // the command reports a node that is down
	out, err := harness.Try(t, time.Minute, harness.SkepBinary(t), "-H", "unix://"+s.Node(t, asked).Socket, "logs",
		"--raw", "--grep", `^error LINE [12]$`, "-i", "w1")
	if err != nil || out != "" { // they went to standard error
		t.Errorf("search: %q %v", out, err)
	}
	out, err = harness.Try(t, time.Minute, harness.SkepBinary(t), "-H", "unix://"+s.Node(t, asked).Socket, "logs",
		"--stdout", "--grep", "^line 7$", "-C", "1", "-n", "1", "--until", "0s", "w1")
	if err != nil || !strings.Contains(out, "@w1 | line 7") || strings.Count(out, "\n") != 3 {
		t.Errorf("search with context lines: %q %v", out, err)
	}
	docker, err := s.TryDocker(t, time.Minute, asked, "service", "logs", "--tail", "2", "talk")
	if !strings.Contains(docker, "@w1") {
		t.Errorf("docker service logs: %q %v", docker, err)
	}
}
