package upgrade

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/client"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// oldImport is a volume with the label of an import by 1.0.0, which did not record whether a container has mounted it since.
type oldImport struct {
	u       *upgrade
	request skepclient.VolumeImport
}

func newOldImport(t *testing.T, u *upgrade) *oldImport {
	t.Helper()
	s := &oldImport{u, skepclient.VolumeImport{
		Action: skepclient.ImportInstall, Volume: "imported", DockerRoot: t.TempDir(), DockerVolume: "imported",
		DockerContainer: strings.Repeat("a", 64),
	}}
	data := filepath.Join(s.request.DockerRoot, "volumes/imported/_data")
	if err := errors.Join(os.MkdirAll(filepath.Join(s.request.DockerRoot, "containers", s.request.DockerContainer), 0o700),
		os.MkdirAll(data, 0o755), os.WriteFile(filepath.Join(data, "f"), []byte("Docker"), 0o644)); err != nil {
		t.Fatal(err)
	}
	u.Docker(t, "m1", "volume", "create", "--label", "skep.import=2026-12-01T10:00:00Z old", "imported")
	s.run(t, "echo Skep >/v/f")
	return s
}

func (s *oldImport) run(t *testing.T, script string) string {
	t.Helper()
	return s.u.Docker(t, "m1", "run", "--rm", "--network", "none", "-v", "imported:/v", "--entrypoint", "sh", testimage.V1, "-c", script)
}

func (s *oldImport) install(t *testing.T, node string) error {
	t.Helper()
	api, err := client.New(client.WithHost("unix://" + s.u.Node(t, node).Socket))
	if err != nil {
		t.Fatal(err)
	}
	defer api.Close()
	_, err = skepclient.New(api).ImportVolume(t.Context(), s.request)
	return err
}

func (s *oldImport) mixed(t *testing.T) {
	t.Helper()
	for node, text := range map[string]string{"m1": "--replace-volumes", "m2": "older version"} {
		if err := s.install(t, node); err == nil || harness.Contains(err.Error(), text) != nil {
			t.Errorf("an import on %s: %v, want %q", node, err, text)
		}
	}
	if got := s.run(t, "cat /v/f"); got != "Skep" {
		t.Errorf("after a refused import, the volume has %q", got)
	}
}

func (s *oldImport) upgraded(t *testing.T) {
	t.Helper()
	s.request.Replace = true
	if err := s.install(t, "m1"); err != nil {
		t.Fatal(err)
	}
	if got := s.run(t, "cat /v/f"); got != "Docker" {
		t.Errorf("the replaced volume has %q", got)
	}
}
