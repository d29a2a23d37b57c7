package compose

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// loadFiles loads a project from its files.
func loadFiles(t *testing.T, files map[string]string) (*Stack, error) {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return Load(t.Context(), Options{Files: []string{filepath.Join(dir, "compose.yaml")}, Name: "s"})
}

func TestPullPolicy(t *testing.T) {
	const day = 24 * time.Hour
	for keys, want := range map[string]struct {
		policy PullPolicy
		builds bool
		says   string
	}{
		"init: true":                  {},
		"pull_policy: always":         {policy: PullPolicy{Mode: PullRefresh}},
		"pull_policy: never":          {policy: PullPolicy{Mode: PullNever}},
		"pull_policy: missing":        {policy: PullPolicy{Mode: PullMissing}},
		"pull_policy: if_not_present": {policy: PullPolicy{Mode: PullMissing}},
		"pull_policy: daily":          {policy: PullPolicy{PullRefresh, day}},
		"pull_policy: weekly":         {policy: PullPolicy{PullRefresh, 7 * day}},
		"pull_policy: every_1d12h":    {policy: PullPolicy{PullRefresh, 36 * time.Hour}},
		"pull_policy: refresh":        {policy: PullPolicy{Mode: PullRefresh}},

		"pull_policy: refresh, pull_refresh_after: 2d":   {policy: PullPolicy{PullRefresh, 2 * day}},
		"pull_policy: refresh, pull_refresh_after: soon": {says: `services.a.pull_refresh_after: "soon" must be a time`},
		"pull_refresh_after: 2d":                         {says: "services.a.pull_refresh_after: no effect"},
		"pull_policy: build":                             {says: "services.a.pull_policy: no effect"},
		"pull_policy: build, build: .":                   {builds: true},
	} {
		t.Run(keys, func(t *testing.T) {
			s, err := loadFiles(t, map[string]string{"compose.yaml": "services: {a: {image: x, " + keys + "}}"})
			if err != nil {
				if want.says == "" || !strings.Contains(err.Error(), want.says) {
					t.Error(err)
				}
				return
			}
			a, notes := s.Services[0], strings.Join(s.Notes, "\n")
			builds := a.Build != nil && a.Build.Needed
			if a.Pull != want.policy || builds != want.builds || !strings.Contains(notes, want.says) || want.says == "" && notes != "" {
				t.Errorf("policy %v, builds %t, notes %q", a.Pull, builds, notes)
			}
		})
	}
}
