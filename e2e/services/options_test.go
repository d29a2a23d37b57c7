package services

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// testOptions gives a service options that Docker's swarm has no fields for. They are rejected at first, allowed after
// the command that the error suggests, and rejected for new tasks once the grant is revoked.
func testOptions(t *testing.T, s *harness.Swarm, m string) {
	labels := map[string]string{
		"skep.privileged": "true", "skep.pid": "host", "skep.device": "/dev/zero:/dev/naught",
		"skep.shm-size": "33m", "skep.domainname": "example.org", "skep.oom-score-adj": "9",
	}
	create := []string{"service", "create", "--name", "mighty"}
	for name, value := range labels {
		create = append(create, "--label", name+"="+value)
	}
	create = append(create, testimage.V1)
	for range 3 { // privilege grants
		out, err := s.TryDocker(t, time.Minute, m, create...)
		_, command, found := strings.Cut(out, "run `skep ")
		if err == nil || !found {
			t.Fatalf("docker service create: %v, %s", err, out)
		}
		command, _, _ = strings.Cut(command, "`")
		harness.Run(t, harness.SkepBinary(t), append([]string{"-H", "unix://" + s.Node(t, m).Socket}, strings.Fields(command)...)...)
	}
	s.Docker(t, m, create...)
	defer s.Docker(t, m, "service", "rm", "mighty")
	one := s.WantRunning(t, m, "mighty", 1, 30*time.Second)[0]
	container := s.Docker(t, one.Node, "ps", "-q", "--filter", "label=com.docker.swarm.task.id="+one.ID)
	for script, want := range map[string]string{
		"df -m /dev/shm | tail -n1 | awk '{print $2}'": "33",
		"grep CapBnd /proc/self/status":                strings.TrimSpace(harness.Run(t, "grep", "CapBnd", "/proc/self/status")),
		"head -c1 /dev/naught | wc -c":                 "1",
		"cat /proc/sys/kernel/domainname":              "example.org",
		"cat /proc/" + s.Docker(t, one.Node, "inspect", "--format", "{{.State.Pid}}", container) + "/oom_score_adj": "9",
		fmt.Sprintf("test -d /proc/%d && echo seen", s.Node(t, one.Node).PID):                                       "seen",
	} {
		if got := s.ExecIn(t, one.Node, container, "/bin/busybox", "sh", "-c", script); strings.Join(strings.Fields(got),
			" ") != strings.Join(strings.Fields(want), " ") {
			t.Errorf("%s in the container: %q, want %q", script, got, want)
		}
	}

	harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+s.Node(t, m).Socket, "disallow", "privileged", "devices", "host-namespaces")
	s.Docker(t, m, "service", "scale", "--detach", "mighty=2")
	harness.Eventually(t, 20*time.Second, "the new task reports the missing grant", func() error {
		all, err := s.Tasks(t, m, "mighty")
		if err != nil || !slices.ContainsFunc(all, func(one harness.Task) bool {
			return strings.Contains(one.Error, "run `skep allow privileged`")
		}) {
			return harness.Unexpected(fmt.Sprint(all), err)
		}
		return nil
	})
	if still := s.WantRunning(t, m, "mighty", 1, 10*time.Second); still[0].ID != one.ID {
		t.Errorf("task %s became %s when the grant was revoked", one.ID, still[0].ID)
	}
}

// TestDevices gives a node generic resources and a CDI device, and assigns both to services.
func TestDevices(t *testing.T) {
	t.Parallel()
	d := harness.NewDaemon(t)
	described, wrapper, config := filepath.Join(d.Dir, "cdi"), filepath.Join(d.Dir, "skep"), filepath.Join(d.Dir, "daemon.json")
	const mountPoint = "/run/cdi"
	for _, dir := range []string{described, mountPoint} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	defer os.Remove(mountPoint) // it stays if it contains other files
	for name, text := range map[string]string{
		filepath.Join(described,
			"gpu.json"): `{"cdiVersion":"0.6.0","kind":"nvidia.com/gpu",
				"devices":[{"name":"0","containerEdits":{"deviceNodes":[{"path":"/dev/gpu0","hostPath":"/dev/zero"}]}}]}`,
		config: `{"node-generic-resources": ["gpu=GPU-7a1", "ssd=2"]}`,
		wrapper: "#!/bin/sh\nexec unshare -m sh -c 'mount --bind \"$0\" " + mountPoint + " && exec \"$@\"' " + described + " " +
			d.Program + " \"$@\"\n",
	} {
		if err := os.WriteFile(name, []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	d.Program = wrapper
	d.Start(t, "--config", config)
	d.Docker(t, "load", "-i", harness.Images(t))
	d.Docker(t, "swarm", "init")
	if out := d.Docker(t, "node", "inspect", "--format", "{{json .Description.Resources.GenericResources}}",
		"self"); !strings.Contains(out, "GPU-7a1") || !strings.Contains(out, "ssd") {
		t.Errorf("the node has %s", out)
	}
	if out := d.Docker(t, "run", "--rm", "--gpus", "all", "--entrypoint", "/bin/busybox", testimage.V1, "ls",
		"/dev/gpu0"); out != "/dev/gpu0" {
		t.Errorf("docker run --gpus: %s", out)
	}
	harness.Eventually(t, 10*time.Second, "devices are allowed", func() error { // once the leader has recorded the feature level
		out, err := harness.Try(t, time.Minute, harness.SkepBinary(t), "-H", "unix://"+d.Socket(), "allow", "devices")
		if err != nil {
			return harness.Unexpected(out, err)
		}
		return nil
	})
	d.Docker(t, "service", "create", "--quiet", "--name", "ai", "--update-monitor", "100ms", "--generic-resource", "gpu=1",
		"--label", "skep.gpus=1", testimage.V1)
	container := d.Docker(t, "ps", "-q")
	if out := d.Docker(t, "exec", container, "sh", "-c", "ls /dev/gpu0; echo $DOCKER_RESOURCE_GPU"); out != "/dev/gpu0\nGPU-7a1" {
		t.Errorf("the service got %q", out)
	}
	d.Docker(t, "service", "create", "--quiet", "--detach", "--name", "more", "--label", "skep.gpus=2", testimage.V1)
	harness.Eventually(t, 10*time.Second, "a task reports which device is missing", func() error {
		return harness.Contains(d.Docker(t, "service", "ps", "--no-trunc", "--format", "{{.Error}}", "more"), "missing 2 GPUs on 1 node")
	})
}
