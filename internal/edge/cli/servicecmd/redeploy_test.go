package servicecmd_test

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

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

func TestUnchangedServiceIsSubmittedAsSuch(t *testing.T) {
	f, host := fakeswarm.Start(t)
	file := clitest.WriteCompose(t, "name: s\nservices: {a: {image: x}}\n")
	clitest.Must(t, host, "deploy", "--resolve-image=never", file)
	f.Plan = `{"steps":[{"kind":"network","name":"s_default","action":"keep","note":"it differs"},` +
		`{"kind":"service","name":"s_a","action":"keep","unchanged":true,"warnings":["two writers"]}]}`
	out := clitest.Must(t, host, "deploy", "--resolve-image=never", "--wait", file)
	if !strings.Contains(out, "note: network s_default: it differs\ntwo writers\n") || !f.Submitted.Services[0].Unchanged {
		t.Errorf("submitted %+v, and printed:\n%s", f.Submitted, out)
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
	if clitest.Must(t, host, "deploy", "--resolve-image=never", "--prune", file); !slices.Equal(f.Submitted.Keep, []string{"s_db"}) {
		t.Errorf("the deployment keeps %q", f.Submitted.Keep)
	}
}

// TestFormerStackName: a stack that runs under the name from before COMPOSE_PROJECT_NAME is neither duplicated nor replaced.
func TestFormerStackName(t *testing.T) {
	f, host := fakeswarm.Start(t)
	file := clitest.WriteCompose(t, "name: old\nservices: {db: {image: db, volumes: ['data:/data']}}\nvolumes: {data: {}}\n")
	clitest.Must(t, host, "deploy", "--resolve-image=never", file)
	if err := os.WriteFile(filepath.Join(filepath.Dir(file), ".env"), []byte("COMPOSE_PROJECT_NAME=new\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := clitest.Run(t, host, "deploy", "--resolve-image=never", file)
	if len(f.Services) != 1 || err == nil || !strings.Contains(err.Error(), "--name old") {
		t.Errorf("%v\n%s", err, out)
	}
	clitest.Must(t, host, "deploy", "--resolve-image=never", "--name=old", file)
	clitest.Must(t, host, "deploy", "--resolve-image=never", "--name=new", file)
	if out := clitest.Must(t, host, "deploy", "--resolve-image=never", file); !strings.Contains(out, "service new_db") {
		t.Errorf("with both stacks: %s", out)
	}
}
