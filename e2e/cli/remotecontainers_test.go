package cli

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestRemoteContainers operates on a task's container through a manager that is neither its node nor the leader.
func TestRemoteContainers(t *testing.T) {
	s := harness.NewSwarm(t, 2, 2)
	s.Docker(t, "w2", "load", "-i", harness.Images(t))
	s.Docker(t, "m1", "service", "create", "--name", "web", "--constraint", "node.hostname==w2", testimage.V1, "serve")
	running, err := s.Tasks(t, "m1", "web")
	if err != nil || len(running) != 1 {
		t.Fatalf("%d tasks: %v", len(running), err)
	}
	name := running[0].Name + "." + running[0].ID
	docker := "docker -H unix://" + s.Node(t, "m2").Socket
	shell := func(t *testing.T, format string, args ...any) string {
		t.Helper()
		return harness.Run(t, "sh", "-c", docker+" "+fmt.Sprintf(format, args...))
	}

	t.Run("exec", func(t *testing.T) {
		if out, err := s.TryDocker(t, 20*time.Second, "m2", "exec", name, "sh", "-c", "echo out; echo err >&2; exit 7"); err == nil ||
			!strings.Contains(err.Error(), "exit status 7") || !strings.Contains(out, "out\n") || !strings.Contains(err.Error(), "err") {
			t.Errorf("%q, %v", out, err)
		}
		if out := shell(t, "exec -i web.1 cat < /proc/version"); !strings.HasPrefix(out, "Linux version") {
			t.Errorf("the output differs from the input: %q", out)
		}
		out := harness.Run(t, "script", "-qec", "stty cols 101 rows 33; "+docker+" exec -it "+name+
			" sh -c 'n=0; while [ $n -lt 300 ] && [ \"$(stty size)\" != \"33 101\" ]; do sleep 0.1; n=$((n+1)); done; stty size; tty'", "/dev/null")
		if !strings.Contains(out, "33 101") || !strings.Contains(out, "/dev/pts/0") {
			t.Errorf("terminal output: %q", out)
		}
		out = harness.Run(t, "script",
			"-qec", harness.SkepBinary(t)+" -H unix://"+s.Node(t, "m2").Socket+" exec web sh -c 'tty; exit 5'; echo code $?", "/dev/null")
		if !strings.Contains(out, "/dev/pts/") || !strings.Contains(out, "code 5") {
			t.Errorf("skep exec printed %q", out)
		}
		if out := shell(t, "exec -d %s sh -c 'echo done > /made' && %s exec %s sh -c 'until cat /made; do sleep 0.1; done'", name,
			docker, name); !strings.Contains(out, "done") {
			t.Errorf("detached: %q", out)
		}
	})
	t.Run("cp", func(t *testing.T) {
		dir := t.TempDir()
		big := strings.Repeat("0123456789abcdef", 1<<18)
		if err := os.MkdirAll(filepath.Join(dir, "in", "deep"), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "in", "deep", "big"), []byte(big), 0o640); err != nil {
			t.Fatal(err)
		}
		s.Docker(t, "m2", "cp", filepath.Join(dir, "in"), name+":/copied")
		s.Docker(t, "m2", "cp", name+":/copied", filepath.Join(dir, "out"))
		if got, err := os.ReadFile(filepath.Join(dir, "out", "deep", "big")); err != nil || string(got) != big {
			t.Errorf("%d bytes came back of %d: %v", len(got), len(big), err)
		}
		if _, err := s.TryDocker(t, 20*time.Second, "m2", "cp", name+":/nothing", dir); err == nil || !strings.Contains(err.Error(), "/nothing") {
			t.Errorf("copying a missing file: %v", err)
		}
	})
	t.Run("look", func(t *testing.T) {
		if out := s.Docker(t, "m2", "inspect", "--format", "{{.Name}}", name); out != "/"+name {
			t.Errorf("inspect says %q", out)
		}
		if out := s.Docker(t, "m2", "inspect", "--format", "{{.NodeID}}", running[0].ID); len(out) != 25 {
			t.Errorf("inspecting the task's ID did not return the task: %q", out)
		}
		if out := s.Docker(t, "m2", "top", name); !strings.Contains(out, "serve") {
			t.Errorf("top says %q", out)
		}
		if out := s.Docker(t, "m2", "stats", "--no-stream", "--format", "{{.Name}} {{.PIDs}}", name); !strings.HasPrefix(out, name+" ") ||
			strings.HasSuffix(out, " 0") {
			t.Errorf("stats says %q", out)
		}
		shell(t, "exec %s sh -c 'echo written > /proc/1/fd/1'", name)
		if out, err := harness.Try(t, 20*time.Second, "sh", "-c", "timeout 3 "+docker+" logs -f "+name); err == nil ||
			!strings.Contains(out, "written") {
			t.Errorf("logs -f says %q, %v", out, err)
		}
		if out := s.Docker(t, "m2", "ps", "-q"); out != "" {
			t.Errorf("docker ps lists %q", out)
		}
	})
	t.Run("load", func(t *testing.T) {
		shell(t, "exec -d %s sh -c 'until [ -e /enough ]; do :; done'", name)
		harness.Eventually(t, 25*time.Second, "skep top shows the task that uses the CPU", func() error {
			var load struct {
				Nodes []struct{ Name string }
				Tasks []struct {
					Name, Node string
					Used       struct {
						CPUs   float64
						Memory float64 `json:"memory_bytes"`
						Sent   float64 `json:"sent_bytes_per_second"`
					}
				}
			}
			out := harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+s.Node(t, "m2").Socket, "--json", "top", "web")
			if err := json.Unmarshal([]byte(out), &load); err != nil {
				t.Fatal(err)
			}
			if len(load.Nodes) != 1 || len(load.Tasks) != 1 || load.Nodes[0].Name != "w2" || load.Tasks[0].Name != "web.1" ||
				load.Tasks[0].Node != "w2" {
				return harness.Unexpected(out, nil)
			}
			if used := load.Tasks[0].Used; used.CPUs < 0.15 || used.Memory < 1<<16 || used.Sent < 0 {
				return harness.Unexpected(out, nil)
			}
			return nil
		})
		shell(t, "exec %s sh -c 'echo > /enough'", name)
	})
	t.Run("refuse", func(t *testing.T) {
		if _, err := s.TryDocker(t, 20*time.Second, "m2", "stop", name); err == nil || !strings.Contains(err.Error(), "skep scale") {
			t.Errorf("stopped from another node: %v", err)
		}
		if _, err := s.TryDocker(t, 20*time.Second, "w1", "exec", name, "true"); err == nil || !strings.Contains(err.Error(), "ask a manager") {
			t.Errorf("a worker returned %v", err)
		}
	})
	t.Run("lost", func(t *testing.T) {
		ended := make(chan error, 1)
		go func() {
			_, err := s.TryDocker(t, time.Minute, "m2", "exec", name, "sleep", "1000")
			ended <- err
		}()
		harness.Eventually(t, 10*time.Second, "the command runs", func() error {
			return harness.Contains(s.Docker(t, "m2", "top", name), "sleep 1000")
		})
		begin := time.Now()
		s.Dev(t, "kill", "w2")
		if err := <-ended; err == nil || time.Since(begin) > 20*time.Second {
			t.Errorf("after %s: %v", time.Since(begin), err)
		} else {
			t.Logf("after %s: %v", time.Since(begin), err)
		}
	})
}
