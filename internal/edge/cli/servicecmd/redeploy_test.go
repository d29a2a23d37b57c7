package servicecmd_test

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

// TestPlatformsOfPinnedImage: resolving the image that a service already runs does not change the service.
func TestPlatformsOfPinnedImage(t *testing.T) {
	f, host := fakeswarm.Start(t)
	file := clitest.WriteCompose(t, "name: s\nservices: {a: {image: a:1}}\n")
	deploy := func(digit, platforms string) int {
		t.Helper()
		f.Distribution = `{"Descriptor": {"digest": "sha256:` + strings.Repeat(digit, 64) + `"}, "Platforms": [` + platforms + `]}`
		clitest.Must(t, host, "deploy", file)
		if p := f.Find("s_a").Spec.TaskTemplate.Placement; p != nil {
			return len(p.Platforms)
		}
		return 0
	}
	const amd64 = `{"os": "linux", "architecture": "amd64"}`
	deploy("1", "") // leaves the service as --load does
	if n := deploy("1", amd64); n != 0 {
		t.Errorf("the same image added %d platforms", n)
	}
	for range 2 {
		if n := deploy("2", amd64); n != 1 {
			t.Errorf("another image has %d platforms, want 1", n)
		}
	}
}

func TestUnchangedService(t *testing.T) {
	now := time.Now()
	for state, want := range map[swarm.UpdateState]string{
		swarm.UpdateStateCompleted:         "unchanged service s_a\n",
		swarm.UpdateStateRollbackCompleted: "rolled back to what the files describe",
		swarm.UpdateStatePaused:            "stays paused",
		swarm.UpdateStateRollbackPaused:    "stays paused",
	} {
		f, host := fakeswarm.Start(t)
		file := clitest.WriteCompose(t, "name: s\nservices: {a: {image: x, deploy: {update_config: {monitor: 1ms}}}}\n")
		clitest.Must(t, host, "deploy", "--resolve-image=never", file)
		f.Find("s_a").UpdateStatus = &swarm.UpdateStatus{State: state, CompletedAt: &now}
		f.Plan = `{"steps":[{"kind":"network","name":"s_default","action":"keep","note":"it differs"},` +
			`{"kind":"service","name":"s_a","action":"keep","unchanged":true,"warnings":["two writers"]}]}`
		out, err := clitest.Run(t, host, "deploy", "--resolve-image=never", "--wait", file)
		if err != nil {
			out += err.Error()
		}
		if (err != nil) != (want == "stays paused") || !strings.Contains(out, want) ||
			!strings.Contains(out, "note: network s_default: it differs\ntwo writers\n") {
			t.Errorf("%s: %v\n%s", state, err, out)
		}
		if slices.Contains(f.Calls, "POST /services/id-s_a/update") || !slices.Contains(f.Calls, "POST /skep/v1/services/id-s_a/refresh") {
			t.Errorf("%s: %q", state, f.Calls)
		}
	}
}

// TestReplacedDeploymentFails checks that --wait does not take the success of another version for its own.
func TestReplacedDeploymentFails(t *testing.T) {
	image := func(name, follow string) func(*swarm.ServiceSpec) {
		return func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image, s.Labels["skep.follow"] = name, follow }
	}
	digest := "@sha256:" + strings.Repeat("a", 64)
	for name, c := range map[string]struct {
		change   func(*swarm.ServiceSpec)
		replaced bool
	}{
		"rollback":                 {image("x:old", ""), true},
		"other digest":             {image("x:new"+digest, ""), true},
		"restart":                  {func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ }, false},
		"label":                    {func(s *swarm.ServiceSpec) { s.Labels["owner"] = "ops" }, false},
		"same spec from docker":    {func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Privileges = new(swarm.Privileges) }, false},
		"followed tag has moved":   {image("x:new"+digest, "@daily"), false},
		"rollback while following": {image("x:old"+digest, "@daily"), true},
	} {
		f, host := fakeswarm.Start(t)
		f.NewTasks = func(s *swarm.Service) []swarm.Task {
			if s.Spec.Name == "s_b" {
				c.change(&f.Find("s_a").Spec)
			}
			return fakeswarm.AllRunning(s)
		}
		const service = "{image: 'x:new', deploy: {update_config: {monitor: 1ms}}"
		file := clitest.WriteCompose(t, "name: s\nservices: {a: "+service+"}, b: "+service+", depends_on: [a]}}\n")
		_, err := clitest.Run(t, host, "deploy", "--resolve-image=never", "--wait", file)
		if (err != nil) != c.replaced || err != nil && !strings.Contains(err.Error(), "s_a: another update or rollback has replaced") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestMisspeltTagIsRefused(t *testing.T) {
	f, host := fakeswarm.Start(t)
	file := clitest.WriteCompose(t, "name: s\nservices: {a: {image: 'example.test/web:l'}}\n")
	f.RegistryStatus = http.StatusNotFound
	for _, args := range [][]string{{"deploy", file}, {"deploy", "--plan", file}} {
		if _, err := clitest.Run(t, host, args...); err == nil ||
			!strings.Contains(err.Error(), "service s_a: image example.test/web:l does not exist") || len(f.Networks) > 0 {
			t.Errorf("%v: %v", args, err)
		}
	}
	f.RegistryStatus = http.StatusForbidden // the nodes may have credentials
	if out := clitest.Must(t, host, "deploy", file); !strings.Contains(out, "could not be accessed on a registry") {
		t.Errorf("no warning in %s", out)
	}
}

func TestPruneSparesInactiveProfiles(t *testing.T) {
	f, host := fakeswarm.Start(t)
	file := clitest.WriteCompose(t, "name: s\nservices: {a: {image: x}, db: {image: x, profiles: [db]}}\n")
	clitest.Must(t, host, "deploy", "--resolve-image=never", "--profile=db", file)
	if clitest.Must(t, host, "deploy", "--resolve-image=never", "--prune", file); f.Find("s_db") == nil {
		t.Error("s_db was removed")
	}
}

// TestFormerStackName: a stack that runs under the name of older versions is neither duplicated nor replaced.
func TestFormerStackName(t *testing.T) {
	for name, c := range map[string]struct {
		ports, env string
		kept       bool
	}{
		"the same":                {kept: true},
		"another variable":        {env: "ROLE=staging"},
		"another tag":             {env: "TAG=2"},
		"another tag, fixed port": {env: "TAG=2", ports: "'80:80'", kept: true},
	} {
		f, host := fakeswarm.Start(t)
		file := clitest.WriteCompose(t,
			"name: old\nservices: {db: {image: 'db:${TAG:-1}', environment: [ROLE], volumes: ['data:/data'], ports: ["+c.ports+
				"]}}\nvolumes: {data: {}}\n")
		clitest.Must(t, host, "deploy", "--resolve-image=never", file)
		if err := os.WriteFile(filepath.Join(filepath.Dir(file), ".env"), []byte("COMPOSE_PROJECT_NAME=new\n"+c.env), 0o600); err != nil {
			t.Fatal(err)
		}
		out, err := clitest.Run(t, host, "deploy", "--resolve-image=never", file)
		if len(f.Services) != 1 || c.kept && (err != nil || !strings.Contains(out, "keeping the stack name old")) ||
			!c.kept && (err == nil || !strings.Contains(err.Error(), "--name old")) {
			t.Errorf("%s: %v\n%s", name, err, out)
		}
		clitest.Must(t, host, "deploy", "--resolve-image=never", "--name=new", file)
		if out := clitest.Must(t, host, "deploy", "--resolve-image=never", file); !strings.Contains(out, "service new_db") {
			t.Errorf("%s, with both stacks: %s", name, out)
		}
	}
}
