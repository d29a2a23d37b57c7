package interop

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// These tests run a real Docker Engine as a worker of a Skep swarm, and as the manager of a Skep node. Both kinds of
// worker must pass the same steps.

// interopStep is one step of a test with a manager m and a worker w of the other implementation.
type interopStep struct {
	name string
	run  func(t *testing.T, s *harness.Swarm, m, w string)
}

// workerSteps are what a worker must support under either kind of manager.
func workerSteps() []interopStep {
	return []interopStep{
		{"Tasks", interopTasks},
		{"Logs", interopLogs},
		{"Restart", interopRestart},
		{"Job", interopJob},
		{"GlobalHostPort", interopGlobalHostPort},
		{"Update", interopUpdate},
		{"Drain", interopDrain},
	}
}

func runSteps(t *testing.T, s *harness.Swarm, m, w string, steps []interopStep) {
	t.Helper()
	for _, step := range steps {
		if !t.Run(step.name, func(t *testing.T) { step.run(t, s, m, w) }) {
			t.FailNow()
		}
	}
}

// TestInteropDockerWorker has a Docker Engine join a Skep swarm.
func TestInteropDockerWorker(t *testing.T) {
	s := harness.NewSwarm(t, 1, 1)
	addDocker(t, s, "d1")
	s.LoadImages(t)
	runSteps(t, s, "m1", "d1", slices.Concat([]interopStep{
		{"ManagerTokenRefused", interopDockerManagerRefused},
		{"Join", func(t *testing.T, s *harness.Swarm, m, w string) { joinSwarm(t, s, w, m, "worker") }},
	}, workerSteps(), []interopStep{
		{"RotateCA", interopRotateCA},
		{"NoBackups", interopNoBackups},
		{"PromoteRefused", interopPromoteDocker},
		{"TokensRotate", interopTokens},
		{"LeaveAndRemove", interopLeave},
	}))
	harness.CheckClientsRow(t, "[Docker Engine](../operate/docker-engine.md) as a worker of Skep's managers",
		"20.10 and 29", "tasks, overlay networks with Skep's nodes, published ports, secrets, new certificates", "encrypted and IPv6 networks")
}

// TestInteropSkepWorker has a Skep node join a swarm that a Docker Engine manages.
func TestInteropSkepWorker(t *testing.T) {
	s := harness.NewSwarm(t, 1, 0)
	addDocker(t, s, "d1")
	s.LoadImages(t)
	s.Docker(t, "m1", "swarm", "leave", "--force")
	s.Docker(t, "d1", "swarm", "init", "--advertise-addr", s.Node(t, "d1").Addr)
	runSteps(t, s, "d1", "m1", slices.Concat([]interopStep{
		{"ManagerTokenRefused", interopSkepManagerRefused},
		{"Join", func(t *testing.T, s *harness.Swarm, m, w string) { joinSwarm(t, s, w, m, "worker") }},
	}, workerSteps(), []interopStep{
		{"OverlayRefused", interopOverlayOnSkep},
		{"Quiet", interopQuiet},
		{"RotateCA", interopRotateCA},
		{"TokensRotate", interopTokens},
		{"PromoteRefused", interopPromoteSkep},
		{"LeaveAndRemove", interopLeave},
	}))
	harness.CheckClientsRow(t, "[Docker Engine](../operate/docker-engine.md) as a manager of Skep nodes",
		"20.10 and 29", "tasks, secrets, new certificates", "overlay networks; ports are published in mode `host`")
}

// TestInteropLeaderKilled kills leaders of a Skep swarm, and then the Docker Engine in it.
func TestInteropLeaderKilled(t *testing.T) {
	s := harness.NewSwarm(t, 3, 0)
	d := addDocker(t, s, "d1")
	s.LoadImages(t)
	leader, err := s.Leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	follower := "m1"
	if leader == follower {
		follower = "m2"
	}
	// A node's identity also reaches the leader through a follower.
	token := s.Docker(t, follower, "swarm", "join-token", "-q", "manager")
	mustBeRefused(t, s, "d1", "a Docker Engine can be a worker of a Skep swarm but not a manager", "swarm", "join", "--token", token,
		s.Node(t, follower).Addr+":2377")
	joinSwarm(t, s, "d1", follower, "worker")
	s.CreateService(t, "m1", "steady", append(on("d1"), "--replicas", "3"), "log")
	s.WantRunning(t, "m1", "steady", 3, time.Minute)
	containers := func() string { return sortLines(s.Docker(t, "d1", "ps", "--quiet", "--no-trunc")) }
	before := containers()
	for round := range 2 {
		leader, err := s.Leader(t, "m1")
		if err != nil {
			t.Fatal(err)
		}
		alive := s.ByRole("manager")
		alive = slices.DeleteFunc(alive, func(m string) bool { return m == leader })
		s.Dev(t, "kill", leader)
		replicas := 4 + round
		harness.Eventually(t, 30*time.Second, "a change is accepted", func() error {
			out, err := s.TryDocker(t, 20*time.Second, alive[0], "service", "scale", "--detach", fmt.Sprintf("steady=%d", replicas))
			if err != nil {
				return harness.Unexpected(out, err)
			}
			return nil
		})
		s.WantRunning(t, alive[0], "steady", replicas, time.Minute) // the Docker member has a session again
		wantNode(t, s, alive[0], "d1", "Ready", "Active")
		after := containers()
		for id := range strings.Lines(before) {
			if !strings.Contains(after, strings.TrimSpace(id)) {
				t.Errorf("container %s ended with the leader", id)
			}
		}
		before = after
		s.Dev(t, "start", leader)
		wantNode(t, s, alive[0], leader, "Ready", "Active")
	}
	// The tasks write to both streams in turn, and only standard output is read here.
	out := s.Docker(t, "m1", "service", "logs", "--raw", "--tail", "4", "steady")
	if !strings.Contains(out, "line") {
		t.Errorf("no logs after the leaders' deaths: %q", out)
	}
	if err := d.kill(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantNode(t, s, "m1", "d1", "Down", "Active")
	d.start(t, engineFiles(t))
	wantNode(t, s, "m1", "d1", "Ready", "Active")
	s.WantRunning(t, "m1", "steady", 5, time.Minute)
}

// on returns the flags of a service whose tasks run on node w only.
func on(w string) []string {
	return []string{"--constraint", "node.hostname==" + w, "--detach", "--quiet"}
}

// execTask runs a shell command in the container of the only task of a service on node w.
func execTask(t *testing.T, s *harness.Swarm, w, service, command string) string {
	t.Helper()
	ids := strings.Fields(s.Docker(t, w, "ps", "--quiet", "--filter", "label=com.docker.swarm.service.name="+service))
	if len(ids) != 1 {
		t.Fatalf("%s has %d containers on %s", service, len(ids), w)
	}
	return s.Docker(t, w, "exec", ids[0], "sh", "-c", command)
}

func interopTasks(t *testing.T, s *harness.Swarm, m, w string) {
	file := filepath.Join(t.TempDir(), "data")
	if err := os.WriteFile(file, []byte("canary"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.Docker(t, m, "secret", "create", "key", file)
	s.Docker(t, m, "config", "create", "conf", file)
	s.CreateService(t, m, "full", append(on(w),
		"--secret", "source=key,target=the-key,uid=7,gid=8,mode=0440", "--config", "source=conf,target=/etc/conf,mode=0444",
		"--env", "PLAIN=value", "--env", "WHERE={{.Node.Hostname}} {{.Service.Name}} {{.Task.Slot}}", "--hostname", "h-{{.Task.Slot}}",
		"--mount", "type=tmpfs,target=/scratch", "--mount", "type=volume,source=vol,target=/vol",
		"--mount", "type=bind,source="+s.Node(t, w).Dir+",target=/host,readonly",
		"--limit-memory", "64M", "--limit-cpu", "0.5", "--reserve-memory", "16M", "--user", "7:8", "--workdir", "/tmp",
		"--container-label", "kind=full", "--read-only", "--cap-drop", "NET_RAW", "--stop-grace-period", "3s",
	))
	s.WantRunning(t, m, "full", 1, time.Minute)
	got := execTask(t, s, w, "full",
		`cat /run/secrets/the-key /etc/conf; echo
		ls -ln /run/secrets/the-key /etc/conf | while read mode n uid gid rest; do echo "$mode $uid $gid"; done
echo "$PLAIN|$WHERE"; hostname; id -u; id -g; pwd; grep -c ' /scratch tmpfs ' /proc/mounts; ls /host | grep -c daemon.log
touch /vol/x && echo written; touch /bad 2>/dev/null || echo read-only`)
	want := strings.Join([]string{
		"canarycanary", "-r--r--r-- 0 0", "-r--r----- 7 8", "value|" + w + " full 1", "h-1", "7", "8", "/tmp", "1", "1", "read-only",
	}, "\n")
	// The volume belongs to root, so that user 7 may not write there.
	got = strings.ReplaceAll(got, "touch: /vol/x: Permission denied\n", "")
	if sortLines(got) != sortLines(want) {
		t.Errorf("the container says\n%s\nwant\n%s", got, want)
	}
	id := s.Docker(t, w, "ps", "--quiet", "--filter", "label=com.docker.swarm.service.name=full")
	limits := s.Docker(t, w, "inspect", "--format", "{{.HostConfig.Memory}} {{.HostConfig.NanoCpus}} {{.Config.Labels.kind}}", id)
	if limits != "67108864 500000000 full" {
		t.Errorf("limits and label are %s", limits)
	}
	s.Docker(t, m, "service", "rm", "full")
	wantNoContainer(t, s, w, "full")
	s.Docker(t, m, "secret", "rm", "key")
	s.Docker(t, m, "config", "rm", "conf")
}

func sortLines(text string) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// wantNoContainer waits until a service has no container on a node.
func wantNoContainer(t *testing.T, s *harness.Swarm, w, service string) {
	t.Helper()
	harness.Eventually(t, time.Minute, service+" is gone from "+w, func() error {
		out, err := s.TryDocker(t, 20*time.Second, w, "ps", "--all", "--quiet", "--filter", "label=com.docker.swarm.service.name="+service)
		if err != nil || out != "" {
			return harness.Unexpected(out, err)
		}
		return nil
	})
}

func interopLogs(t *testing.T, s *harness.Swarm, m, w string) {
	s.CreateService(t, m, "talk", append(on(w), "--replicas", "2"), "log")
	s.WantRunning(t, m, "talk", 2, time.Minute)
	harness.Eventually(t, 30*time.Second, "the logs have both streams of both tasks", func() error {
		out, err := s.TryDocker(t, 20*time.Second, m, "service", "logs", "--raw", "talk")
		if err != nil {
			return err
		}
		lines := strings.Split(out, "\n")
		if n := count(lines, "line 3"); n != 2 {
			return harness.Unexpected(out, nil)
		}
		return nil
	})
	out := s.Docker(t, m, "service", "logs", "--tail", "3", "talk")
	if lines := strings.Split(out, "\n"); len(lines) > 6 || !strings.Contains(out, "@"+w) {
		t.Errorf("the last three lines of two tasks are\n%s", out)
	}
	s.Docker(t, m, "service", "rm", "talk")
}

func count(lines []string, want string) int {
	n := 0
	for _, l := range lines {
		if strings.TrimSpace(l) == want {
			n++
		}
	}
	return n
}

func interopRestart(t *testing.T, s *harness.Swarm, m, w string) {
	s.CreateService(t, m, "crash",
		append(on(w), "--restart-condition", "on-failure", "--restart-max-attempts", "2", "--restart-delay", "100ms"), "exit", "3")
	harness.Eventually(t, time.Minute, "the task fails three times and is not restarted", func() error {
		all, err := s.Tasks(t, m, "crash")
		if err != nil {
			return err
		}
		failed := 0
		for _, one := range all {
			if strings.HasPrefix(one.CurrentState, "Failed") && strings.Contains(one.Error, "non-zero exit (3)") && one.Node == w {
				failed++
			}
		}
		if failed != 3 || len(all) != 3 {
			return fmt.Errorf("got %v", all)
		}
		return nil
	})
	s.Docker(t, m, "service", "rm", "crash")
}

func interopJob(t *testing.T, s *harness.Swarm, m, w string) {
	s.CreateService(t, m, "job", append(on(w), "--mode", "replicated-job", "--replicas", "3", "--max-concurrent", "2"), "exit", "0")
	harness.Eventually(t, time.Minute, "the job completes three times", func() error {
		all, err := s.Tasks(t, m, "job")
		if err != nil {
			return err
		}
		complete := 0
		for _, one := range all {
			if strings.HasPrefix(one.CurrentState, "Complete") {
				complete++
			}
		}
		if complete != 3 {
			return fmt.Errorf("got %v", all)
		}
		return nil
	})
	s.Docker(t, m, "service", "rm", "job")
}

func interopGlobalHostPort(t *testing.T, s *harness.Swarm, m, w string) {
	s.CreateService(t, m, "everywhere", []string{
		"--mode", "global", "--detach", "--quiet", "--publish", "mode=host,target=80,published=8080", "--env", "GREETING={{.Node.Hostname}}",
	}, "serve")
	nodes := strings.Fields(s.Docker(t, m, "node", "ls", "--format", "{{.Hostname}}"))
	s.WantRunning(t, m, "everywhere", len(nodes), time.Minute)
	for _, asker := range nodes {
		harness.Eventually(t, 20*time.Second, asker+" reaches the port of "+w, func() error {
			out, err := fetchOn(t, s, asker, "http://"+s.Node(t, w).Addr+":8080/")
			if err != nil {
				return err
			}
			if !strings.Contains(out, " "+w+" ") {
				return harness.Unexpected(out, nil)
			}
			return nil
		})
	}
	out := s.Docker(t, m, "service", "ps", "--format", "{{.Node}} {{.Ports}}", "everywhere")
	if !strings.Contains(out, w+" *:8080->80/tcp") {
		t.Errorf("the port is not reported:\n%s", out)
	}
	s.Docker(t, m, "service", "rm", "everywhere")
	wantNoContainer(t, s, w, "everywhere")
}

func interopUpdate(t *testing.T, s *harness.Swarm, m, w string) {
	s.CreateService(t, m, "roll", append(on(w), "--replicas", "2", "--update-delay", "0s", "--update-monitor", "500ms"), "serve")
	s.WantRunning(t, m, "roll", 2, time.Minute)
	s.Docker(t, m, "service", "update", "--detach", "--no-resolve-image", "--image", testimage.V2, "--env-add", "NEW=1", "roll")
	harness.Eventually(t, time.Minute, "the update completes", func() error {
		out, err := s.TryDocker(t, 20*time.Second, m, "service", "inspect", "--format", "{{.UpdateStatus.State}}", "roll")
		if err != nil {
			return err
		}
		if strings.TrimSpace(out) != "completed" {
			return harness.Unexpected(out, nil)
		}
		return nil
	})
	for _, one := range s.WantRunning(t, m, "roll", 2, time.Minute) {
		if one.Image != testimage.V2 || one.Node != w {
			t.Errorf("task %v after the update", one)
		}
	}
	s.Docker(t, m, "service", "rm", "roll")
}

func interopDrain(t *testing.T, s *harness.Swarm, m, w string) {
	s.Docker(t, m, "service", "create", "--name", "stay", "--no-resolve-image", "--detach", "--quiet", "--replicas", "4", testimage.V1)
	s.WantRunning(t, m, "stay", 4, time.Minute)
	s.Docker(t, m, "node", "update", "--availability", "drain", w)
	wantNode(t, s, m, w, "Ready", "Drain")
	harness.Eventually(t, time.Minute, "all tasks run elsewhere", func() error {
		up, err := s.Running(t, m, "stay")
		if err != nil {
			return err
		}
		here := slices.ContainsFunc(up, func(one harness.Task) bool { return one.Node == w })
		if len(up) != 4 || here {
			return fmt.Errorf("got %v", up)
		}
		return nil
	})
	wantNoContainer(t, s, w, "nothing") // the node answers
	s.Docker(t, m, "node", "update", "--availability", "active", w)
	wantNode(t, s, m, w, "Ready", "Active")
	s.Docker(t, m, "service", "scale", "--detach", "stay=8")
	harness.Eventually(t, time.Minute, "tasks return to the node", func() error {
		up, err := s.Running(t, m, "stay")
		if err != nil {
			return err
		}
		if len(up) != 8 || !slices.ContainsFunc(up, func(one harness.Task) bool { return one.Node == w }) {
			return fmt.Errorf("got %v", up)
		}
		return nil
	})
	s.Docker(t, m, "service", "rm", "stay")
	wantNoContainer(t, s, w, "stay")
}

// interopRotateCA rotates the root CA under a running task. The command returns when the worker has a certificate from
// the new root.
func interopRotateCA(t *testing.T, s *harness.Swarm, m, w string) {
	s.CreateService(t, m, "steady", on(w))
	s.WantRunning(t, m, "steady", 1, time.Minute)
	before := s.Docker(t, w, "ps", "--quiet", "--no-trunc")
	old := s.Docker(t, m, "swarm", "ca")
	s.Docker(t, m, "swarm", "ca", "--rotate", "--quiet")
	fresh := s.Docker(t, m, "swarm", "ca")
	if fresh == old {
		t.Error("the root stayed the same")
	}
	harness.Eventually(t, 30*time.Second, "the worker trusts only the new root", func() error {
		var found string
		for _, dir := range []string{"data/swarm/certificates", "run/swarm/certificates"} {
			data, err := os.ReadFile(filepath.Join(s.Node(t, w).Dir, dir, "swarm-root-ca.crt"))
			if err == nil {
				found = strings.TrimSpace(string(data))
			}
		}
		if found != fresh {
			return harness.Unexpected(found, nil)
		}
		return nil
	})
	wantNode(t, s, m, w, "Ready", "Active")
	s.Docker(t, m, "service", "scale", "--detach", "steady=2")
	s.WantRunning(t, m, "steady", 2, time.Minute)
	if after := s.Docker(t, w, "ps", "--quiet", "--no-trunc"); !strings.Contains(after, before) {
		t.Errorf("container %s became %s", before, after)
	}
	s.Docker(t, m, "service", "rm", "steady")
	wantNoContainer(t, s, w, "steady")
}

// wantPending waits until a service's task is pending for the given reason.
func wantPending(t *testing.T, s *harness.Swarm, m, service, reason string) {
	t.Helper()
	harness.Eventually(t, time.Minute, service+" reports why it is pending", func() error {
		all, err := s.Tasks(t, m, service)
		if err != nil {
			return err
		}
		if len(all) != 1 || all[0].Node != "" || !strings.Contains(all[0].Error, reason) {
			return fmt.Errorf("got %v", all)
		}
		return nil
	})
}

func interopOverlayOnSkep(t *testing.T, s *harness.Swarm, m, w string) {
	s.Docker(t, m, "network", "create", "--driver", "overlay", "net")
	s.CreateService(t, m, "inside", append(on(w), "--network", "net"), "serve")
	s.CreateService(t, m, "outside", append(on(w), "--publish", "9090:80"), "serve")
	wantPending(t, s, m, "inside", "missing plugin on 1 node")
	wantPending(t, s, m, "outside", "missing plugin on 1 node")
	s.Docker(t, m, "service", "rm", "inside", "outside")
	s.Docker(t, m, "network", "rm", "net")
}

func interopDockerManagerRefused(t *testing.T, s *harness.Swarm, m, w string) {
	token := s.Docker(t, m, "swarm", "join-token", "-q", "manager")
	mustBeRefused(t, s, w, "a Docker Engine can be a worker of a Skep swarm but not a manager", "swarm", "join", "--token", token,
		s.Node(t, m).Addr+":2377")
	if out := s.Docker(t, m, "node", "ls", "--quiet"); len(strings.Fields(out)) != 2 {
		t.Errorf("the attempt left a node:\n%s", out)
	}
}

func interopSkepManagerRefused(t *testing.T, s *harness.Swarm, m, w string) {
	token := s.Docker(t, m, "swarm", "join-token", "-q", "manager")
	mustBeRefused(t, s, w, "this swarm is managed by Docker Engine: a Skep node can be a worker of it but not a manager",
		"swarm", "join", "--token", token, s.Node(t, m).Addr+":2377")
	for line := range strings.Lines(s.Docker(t, m, "node", "ls", "--format", "{{.ID}} {{.Self}}")) {
		if id, self, _ := strings.Cut(strings.TrimSpace(line), " "); self == "false" {
			s.Docker(t, m, "node", "rm", id) // as the error suggests
		}
	}
}

func interopNoBackups(t *testing.T, s *harness.Swarm, m, w string) {
	if _, err := exec.LookPath("restic"); err != nil {
		t.Skip("needs restic")
	}
	harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+s.Node(t, m).Socket, "volume", "target", "add", "nas", t.TempDir(),
		"-o", filepath.Join(t.TempDir(), "key"))
	s.CreateService(t, m, "saved", append(on(w), "--mount", "source=saved,target=/data", "--label", "skep.backup=@yearly"), "serve")
	s.WantProblem(t, m, time.Minute, "volume saved of service saved is not backed up", "Docker Engine")
	s.Docker(t, m, "service", "rm", "saved")
}

func interopPromoteDocker(t *testing.T, s *harness.Swarm, m, w string) {
	mustBeRefused(t, s, m, "runs Docker Engine "+engineVersion, "node", "promote", w)
	if role := s.Docker(t, m, "node", "inspect", "--format", "{{.Spec.Role}}", w); role != "worker" {
		t.Errorf("%s is a %s", w, role)
	}
}

// interopPromoteSkep checks that a Skep node promoted by a Docker manager stays a worker and reports that.
func interopPromoteSkep(t *testing.T, s *harness.Swarm, m, w string) {
	s.CreateService(t, m, "steady", on(w))
	s.WantRunning(t, m, "steady", 1, time.Minute)
	before := s.Docker(t, w, "ps", "--quiet", "--no-trunc")
	s.Docker(t, m, "node", "promote", w)
	harness.Eventually(t, 30*time.Second, "the node reports that it is not a manager", func() error {
		out, err := s.TryDocker(t, 20*time.Second, w, "info",
			"--format", "{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}} {{.Swarm.Error}}")
		if err != nil {
			return err
		}
		if !strings.HasPrefix(out, "active false this swarm is managed by Docker Engine") {
			return harness.Unexpected(out, nil)
		}
		return nil
	})
	if out := s.Docker(t, m, "node", "ls", "--filter", "name="+w,
		"--format", "{{.Status}} {{.ManagerStatus}}"); strings.TrimSpace(out) != "Ready" {
		t.Errorf("the manager calls the node %q", out)
	}
	s.WantRunning(t, m, "steady", 1, time.Minute)
	if after := s.Docker(t, w, "ps", "--quiet", "--no-trunc"); after != before {
		t.Errorf("container %s became %s", before, after)
	}
	s.Docker(t, m, "service", "rm", "steady")
	wantNoContainer(t, s, w, "steady")
}

// interopTokens checks that a rotated token is rejected, and that existing members are unaffected.
func interopTokens(t *testing.T, s *harness.Swarm, m, w string) {
	old := s.Docker(t, m, "swarm", "join-token", "-q", "worker")
	fresh := s.Docker(t, m, "swarm", "join-token", "-q", "--rotate", "worker")
	if old == fresh {
		t.Fatal("the token stayed the same")
	}
	wantNode(t, s, m, w, "Ready", "Active")
	s.Docker(t, w, "swarm", "leave")
	wantNode(t, s, m, w, "Down", "Active")
	addr := s.Node(t, m).Addr + ":2377"
	mustBeRefused(t, s, w, "A valid join token is necessary to join this cluster", "swarm", "join", "--token", old, addr)
	s.Docker(t, m, "node", "rm", w)
	s.Docker(t, w, "swarm", "join", "--token", fresh, addr)
	wantNode(t, s, m, w, "Ready", "Active")
}

// interopQuiet checks that a Skep node does not keep reopening its session with a manager that lacks Skep's services.
func interopQuiet(t *testing.T, s *harness.Swarm, _, w string) {
	data, err := os.ReadFile(filepath.Join(s.Node(t, w).Dir, "daemon.log"))
	if err != nil {
		t.Fatal(err)
	}
	joins := strings.Count(string(data), "joined swarm") + strings.Count(string(data), "swarm initialized")
	if sessions := strings.Count(string(data), "session with the swarm"); sessions > joins {
		t.Errorf("%d sessions for %d joins", sessions, joins)
	}
	if warnings := strings.Count(string(data), "level=WARN"); warnings > 20 {
		t.Errorf("%d warnings", warnings)
	}
}

func interopLeave(t *testing.T, s *harness.Swarm, m, w string) {
	s.CreateService(t, m, "last", on(w))
	s.WantRunning(t, m, "last", 1, time.Minute)
	s.Docker(t, w, "swarm", "leave")
	wantNoContainer(t, s, w, "last")
	wantNode(t, s, m, w, "Down", "Active")
	s.Docker(t, m, "node", "rm", w)
	if out := s.Docker(t, m, "node", "ls", "--format", "{{.Hostname}}"); strings.Contains(out, w) {
		t.Errorf("the node is still there:\n%s", out)
	}
	s.Docker(t, m, "service", "rm", "last")
}
