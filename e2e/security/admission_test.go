package security

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestAdmission tests admission rules with the docker client: a service that is rejected, one that gets a warning, and
// one that only its node can reject because the image runs as root.
func TestAdmission(t *testing.T) {
	t.Parallel()
	d := harness.NewDaemon(t)
	d.Start(t)
	d.Docker(t, "load", "-i", harness.Images(t))
	d.Docker(t, "swarm", "init")
	policy := func(args ...string) string {
		t.Helper()
		out := ""
		harness.Eventually(t, 10*time.Second, "the rule is set", func() error { // once the leader has recorded the feature level
			var err error
			out, err = harness.Try(t, time.Minute, harness.SkepBinary(t),
				append([]string{"-H", "unix://" + d.Socket(), "policy"}, args...)...)
			return err
		})
		return out
	}
	d.Docker(t, "service", "create", "--quiet", "--name", "old", "--update-monitor", "100ms", testimage.V1)
	if out := policy("set", "no-root", "--dry-run"); !strings.Contains(out, "old: the user root of image "+testimage.V1) {
		t.Errorf("what runs as root before the rule: %s", out)
	}
	policy("set", "no-low-ports")
	policy("set", "limits-required", "memory", "--warn")
	policy("set", "no-root", "--except", "monitoring")

	create := func(args ...string) (string, error) {
		script := `exec docker -H "$0" service create --detach --name "$@" 2>&1` // with warnings
		return harness.Try(t, time.Minute, "sh", append([]string{"-c", script, "unix://" + d.Socket()}, args...)...)
	}
	if out, err := create("shop_web", "--publish", "22:80", testimage.V1); err == nil ||
		!strings.Contains(out, "service shop_web: rule no-low-ports refuses the published port 22: publish a port from 1024 on, "+
			"or ask an admin for an exception (skep policy set no-low-ports --except)") {
		t.Errorf("a service with port 22: %v, %s", err, out)
	}
	if out, err := create("shop_web", "--user", "1000", testimage.V1); err != nil ||
		!strings.Contains(out, "rule limits-required warns of tasks without a limit for memory") {
		t.Errorf("a service without limits: %v, %s", err, out)
	}
	if out, err := create("shop_root", "--limit-memory", "64m", testimage.V1); err != nil || strings.Contains(out, "warns") {
		t.Errorf("a service that leaves its user to the image: %v, %s", err, out)
	}
	if out, err := create("monitoring_root", testimage.V1); err != nil {
		t.Errorf("a service with an exception: %v, %s", err, out)
	}
	harness.Eventually(t, 20*time.Second, "the node refuses root", func() error {
		return harness.Contains(d.Docker(t, "service", "ps", "--no-trunc", "--format", "{{.Error}}", "shop_root"),
			"service shop_root: rule no-root refuses the user root of image "+testimage.V1)
	})
	for _, name := range []string{"shop_web", "monitoring_root", "old"} {
		harness.Eventually(t, 20*time.Second, name+" runs", func() error {
			return harness.Contains(d.Docker(t, "service", "ps", "--format", "{{.CurrentState}}", "--filter", "desired-state=running", name),
				"Running")
		})
	}
	if out := harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+d.Socket(), "explain", "shop_root"); !strings.Contains(out,
		"rule no-root refuses") {
		t.Errorf("skep explain: %s", out)
	}

	// A service that predates the rule may restart as root, and is listed.
	d.Docker(t, "service", "update", "--quiet", "--force", "old")
	harness.Eventually(t, 20*time.Second, "it runs again", func() error {
		return harness.Contains(harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+d.Socket(), "explain", "old"),
			"rule no-root warns of the user root of image")
	})
	// The rules also apply to standalone containers.
	for _, c := range []struct {
		args, want string
		made       bool
	}{
		{"--user 1000 --publish 22:80", "container shop_tool: rule no-low-ports refuses the published port 22", false},
		{"--memory 64m", "container shop_tool: rule no-root refuses the user root of image " + testimage.V1, false},
		{
			"--user 1000", "container shop_tool: rule limits-required warns of tasks without a limit for memory: set " +
				"deploy.resources.limits.memory in the compose file, or --memory", true,
		},
	} {
		script := `exec docker -H "$0" create --name shop_tool ` + c.args + ` "$1" 2>&1` // with warnings
		if out, err := harness.Try(t, time.Minute, "sh", "-c", script, "unix://"+d.Socket(), testimage.V1); (err == nil) != c.made ||
			!strings.Contains(out, c.want) {
			t.Errorf("docker create %s: %v, %s", c.args, err, out)
		}
	}
	policy("rm", "no-root")
	d.Docker(t, "service", "update", "--detach", "--force", "shop_root")
	harness.Eventually(t, 20*time.Second, "the service runs without the rule", func() error {
		return harness.Contains(d.Docker(t, "service", "ps", "--format", "{{.CurrentState}}", "--filter", "desired-state=running", "shop_root"),
			"Running")
	})

	// Only the node can tell where the source of a bind mount leads.
	allowed := t.TempDir()
	if err := os.Symlink(t.TempDir(), allowed+"/link"); err != nil {
		t.Fatal(err)
	}
	policy("set", "no-bind-mounts", allowed)
	for name, source := range map[string]string{"link": "link", "template": "{{.Service.Labels.up}}"} {
		d.Docker(t, "service", "create", "--detach", "--name", name, "--label", "up=..",
			"--mount", "type=bind,dst=/{{.Task.Slot}},src="+allowed+"/"+source, testimage.V1)
		harness.Eventually(t, 20*time.Second, "the node refuses the "+name, func() error {
			return harness.Contains(d.Docker(t, "service", "ps", "--no-trunc", "--format", "{{.Error}}", name), "leads out of "+allowed)
		})
	}
}
