package storage

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestPluginOnAllNodes installs rclone with `skep plugin`, and keeps a service's data in it through a restart of the
// daemon, a change of leader, an upgrade, a drain and a rollback.
func TestPluginOnAllNodes(t *testing.T) {
	t.Parallel()
	harness.SkipUnlessFull(t)
	needRclone(t)
	const ref, broken = pluginRegistry + "/rclone:1", pluginRegistry + "/rclone:2"
	s, backend := harness.NewSwarm(t, 3, 0), t.TempDir()
	s.LoadImages(t)
	lock := servePluginRegistry(t, s)
	exits := pluginContext(t, `{"entrypoint": ["/missing"], "interface": {"socket": "x.sock", "types": ["docker.volumedriver/1.0"]}}`)
	for name, dir := range map[string]string{ref: rcloneContext(t, backend), broken: exits} {
		s.Docker(t, "m1", "plugin", "create", name, dir)
		s.Docker(t, "m1", "plugin", "push", name)
		s.Docker(t, "m1", "plugin", "rm", name)
	}
	lock()
	// skep runs a command on m2, and checks that its output or error has a text.
	skep := func(fails bool, want string, args ...string) string {
		t.Helper()
		out, err := s.TrySkep(t, 5*time.Minute, "m2", args...)
		if (err != nil) != fails || !strings.Contains(out, want) {
			t.Fatalf("skep %v: %s, %v; want %q", args, out, err, want)
		}
		return out
	}
	states := func(want string) {
		t.Helper()
		harness.Eventually(t, 2*time.Minute, "the plugin is "+want, func() error {
			out, err := s.Skep(t, "m2", "--json", "plugin", "ls")
			var list []struct{ Node, State, Reference, Error string }
			_ = json.Unmarshal([]byte(out), &list) // the comparison fails
			var got []string
			for _, i := range list {
				if strings.HasPrefix(i.Reference, ref+"@sha256:") {
					got = append(got, i.Node+"="+i.State)
				}
			}
			if strings.Join(got, " ") != want {
				return harness.Unexpected(out, err)
			}
			return nil
		})
	}
	add := []string{"plugin", "add", ref, "--alias", "rclone"}
	skep(true, "denied", add...)
	login := exec.CommandContext(t.Context(), harness.SkepBinary(t), "-H", "unix://"+s.Node(t, "m2").Socket, "registry", "login",
		pluginRegistry, "-u", "bee", "--password-stdin")
	login.Stdin = strings.NewReader("honey")
	if out, err := login.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	skep(true, "nothing was changed", add...)
	skep(true, "run `skep allow plugins`", append(add, "--yes")...)
	skep(false, "", "allow", "plugins")
	s.Docker(t, "m2", "node", "update", "--availability", "drain", "m3")
	skep(false, "", append(add, "--yes")...)
	states("m1=running m2=running")
	s.Docker(t, "m2", "node", "update", "--availability", "active", "m3") // as a node that joins later
	states("m1=running m2=running m3=running")
	skep(true, "has plugin rclone:latest already", add...)
	restrictedUser(t, s)

	s.CreateService(t, "m2", "db", []string{
		"--quiet", "--constraint", "node.hostname==m1", "--mount", "source=data,target=/data,volume-driver=rclone,volume-opt=remote=/backend",
	})
	s.Docker(t, "m2", "service", "update", "--quiet", "--constraint-rm", "node.hostname==m1", "db")
	write := func(text string) {
		t.Helper()
		s.ExecInTask(t, "m2", "db", "sh", "-c", "cat /data/f >/tmp/f; echo "+text+" >>/tmp/f; cat /tmp/f >/data/f")
	}
	write("one")
	wantFileText(t, backend+"/f", "one\n")
	task := s.WantRunning(t, "m2", "db", 1, time.Minute)[0]
	if leader, err := s.Leader(t, "m2"); err != nil || leader != "m1" || task.Node != "m1" {
		t.Fatalf("the leader is %s, %v, and the task is on %s", leader, err, task.Node)
	}

	// The leader's daemon dies. Its plugin and the task's mount are not affected.
	pid := pluginPID(t, s, "m1")
	s.Dev(t, "kill", "m1")
	harness.Eventually(t, time.Minute, "another manager leads", func() error {
		if leader, err := s.Leader(t, "m2"); err != nil || leader == "m1" {
			return harness.Unexpected(leader, err)
		}
		return nil
	})
	s.Dev(t, "start", "m1")
	s.Refresh(t)
	states("m1=running m2=running m3=running")
	write("two")
	wantFileText(t, backend+"/f", "one\ntwo\n")

	// A change waits for the node that has the volume mounted, until that is drained.
	holder := s.WantRunning(t, "m2", "db", 1, time.Minute)[0].Node
	if now := pluginPID(t, s, "m1"); now != pid {
		t.Errorf("the plugin was process %s and is %s", pid, now)
	}
	skep(false, "", "plugin", "upgrade", "rclone", "RCLONE_VERBOSE=1", "--detach")
	harness.Eventually(t, 2*time.Minute, "the change waits", func() error {
		return harness.Contains(skep(false, "", "plugin", "ls"), "in use by volume data")
	})
	s.WantProblem(t, "m2", 2*time.Minute, "plugin-rclone")
	write("three")
	s.Docker(t, "m2", "service", "scale", "--detach", "db=0")
	s.Docker(t, "m2", "node", "update", "--availability", "drain", holder)
	states(strings.Replace("m1=running m2=running m3=running", holder+"=running", holder+"=kept", 1))
	if pluginPID(t, s, holder) == "" {
		t.Error("the drain stopped the plugin")
	}
	s.Docker(t, "m2", "service", "scale", "db=1")
	write("four")
	wantFileText(t, backend+"/f", "one\ntwo\nthree\nfour\n")
	s.Docker(t, "m2", "node", "update", "--availability", "active", holder)
	states("m1=running m2=running m3=running")

	// A mount ends with its plugin. A container that starts afterwards gets a new one, although the task holds the old.
	node := s.WantRunning(t, "m2", "db", 1, time.Minute)[0].Node
	pid = pluginPID(t, s, node)
	state := "/proc/" + pid + "/root/tmp/docker-plugin.state" // rclone 1.60 deadlocks if it has mounts to restore
	harness.Run(t, "sed", "-i", `s/"mounts":\[[^]]*\]/"mounts":[]/`, state)
	harness.Run(t, "kill", "-KILL", pid)
	got := s.Docker(t, node, "run", "--rm", "-v", "data:/d", "--entrypoint", "cat", testimage.V1, "/d/f")
	if got != "one\ntwo\nthree\nfour" {
		t.Errorf("after a crash of the plugin, a container reads %q", got)
	}

	// A drain moves the task, which finds its data.
	from := s.WantRunning(t, "m2", "db", 1, time.Minute)[0].Node
	s.Docker(t, "m2", "node", "update", "--availability", "drain", from)
	harness.Eventually(t, 2*time.Minute, "the task has moved", func() error {
		if up, err := s.Running(t, "m2", "db"); err != nil || len(up) != 1 || up[0].Node == from {
			return harness.Unexpected(fmt.Sprint(up), err)
		}
		return nil
	})
	write("five")
	wantFileText(t, backend+"/f", "one\ntwo\nthree\nfour\nfive\n")
	s.Docker(t, "m2", "node", "update", "--availability", "active", from)
	skep(true, "used by service db", "plugin", "rm", "rclone")
	s.Docker(t, "m2", "service", "rm", "db")
	states("m1=running m2=running m3=running")
	for _, n := range s.Nodes {
		harness.Eventually(t, 2*time.Minute, n.Name+" has the setting", func() error {
			return harness.Contains(s.Docker(t, n.Name, "plugin", "inspect", "--format", "{{.Settings.Env}}", "rclone"), "RCLONE_VERBOSE=1")
		})
	}

	// A version that cannot start is rolled back.
	skep(true, "", "plugin", "upgrade", "rclone", broken, "--yes")
	states("m1=running m2=running m3=running")
	harness.Eventually(t, time.Minute, "the rollback is complete", func() error {
		return harness.Contains(s.Docker(t, "m2", "service", "inspect", "--format", "{{.UpdateStatus.State}}", "plugin-rclone"), "rollback_completed")
	})

	// A node keeps the plugin until its last volume is removed.
	skep(false, "", "plugin", "rm", "rclone")
	for _, n := range s.Nodes {
		if slices.Contains(strings.Fields(s.Docker(t, n.Name, "volume", "ls", "-q")), "data") {
			s.Docker(t, n.Name, "volume", "rm", "--force", "data") // rclone may have lost its list of volumes with its root
		}
		harness.Eventually(t, time.Minute, n.Name+" has no plugin", func() error {
			if left := s.Docker(t, n.Name, "plugin", "ls", "-q"); left != "" {
				return fmt.Errorf("plugins are left: %s", left)
			}
			return nil
		})
	}
	wantFileText(t, backend+"/f", "one\ntwo\nthree\nfour\nfive\n")
	s.WantProblem(t, "m2", time.Minute)
}

// restrictedUser checks that operators can neither change plugins nor read their settings.
func restrictedUser(t *testing.T, s *harness.Swarm) {
	t.Helper()
	dir, lan := t.TempDir(), s.NewExternalHost(t)
	for user, flags := range map[string][]string{"anna": {"--stack", "shop"}, "otto": nil} {
		if _, err := s.Skep(t, "m2", append([]string{"user", "add", user, "--role", "operator", "-o", filepath.Join(dir, user)}, flags...)...); err != nil {
			t.Fatal(err)
		}
		harness.Run(t, "docker", "--config", dir, "context", "import", user, filepath.Join(dir, user))
		as := func(fails bool, want string, command ...string) {
			t.Helper()
			out, err := harness.Try(t, time.Minute, "nsenter",
				append([]string{"--net=" + lan.NetNS, "env", "DOCKER_CONFIG=" + dir, "DOCKER_CONTEXT=" + user}, command...)...)
			if (err != nil) != fails || !strings.Contains(out, want) {
				t.Errorf("%s: %v: %s, %v; want %q", user, command, out, err, want)
			}
		}
		as(false, "env=[]", "docker", "plugin", "inspect", "--format", "env={{.Settings.Env}}", "rclone")
		as(true, "admin", "docker", "plugin", "disable", "rclone")
		as(true, "admin", harness.SkepBinary(t), "plugin", "add", pluginRegistry+"/rclone:1", "--alias", "other", "--yes")
		want := map[string]string{"anna": "has no plugin", "otto": "admin"}[user]
		as(true, want, harness.SkepBinary(t), "plugin", "upgrade", "rclone", "A=b")
		as(true, want, harness.SkepBinary(t), "plugin", "rm", "rclone")
	}
}
