package compose

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestWindowsFiles loads what an editor on Windows saves, and paths of that system.
func TestWindowsFiles(t *testing.T) {
	dir := t.TempDir()
	load := func(volume string) (*Stack, error) {
		t.Helper()
		for name, text := range map[string]string{
			".env":    "\ufeffTAG=2\n",
			"app.env": "MODE=live\n",
			"compose.yaml": "\ufeffservices:\n  web:\n    image: web:${TAG}\n    env_file: app.env\n" +
				"    command:\n      - |\n        one\n        two\n    volumes: ['" + volume + "']\n",
		} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(strings.ReplaceAll(text, "\n", "\r\n")), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return Load(t.Context(), Options{Files: []string{filepath.Join(dir, "compose.yaml")}, Name: "s"})
	}
	for _, volume := range []string{`C:\Users\ann\site:/site`, `c:/site:/site:ro`, `\\nas\share\site:/site`} {
		if _, err := load(volume); err == nil || !strings.Contains(err.Error(), "is a path on Windows") {
			t.Errorf("%s: %v", volume, err)
		}
	}
	for volume, local := range map[string]string{"/srv/site:/site": "", "./site:/site": "site"} {
		s, err := load(volume)
		if err != nil {
			t.Fatal(err)
		}
		c := s.Services[0].Spec.TaskTemplate.ContainerSpec
		if got := strings.Join(slices.Concat([]string{c.Image}, c.Env, c.Args), "|"); got != "web:2|MODE=live|one\ntwo\n" {
			t.Errorf("%s: %q", volume, got)
		}
		if got := s.Binds[0].Path; got != local {
			t.Errorf("%s: the path in the project is %q", volume, got)
		}
	}
}
