package skep

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestPrerequisitesOfTargets checks that tools/prerequisites.txt has every target that the Makefile, .ci/run or the
// list itself refers to, and every script that it names.
func TestPrerequisitesOfTargets(t *testing.T) {
	var listed, wanted []string
	for line := range strings.Lines(read(t, "tools/prerequisites.txt")) {
		row := strings.Fields(line)
		if len(row) == 0 || strings.HasPrefix(line, "#") {
			continue
		}
		listed = append(listed, row[0])
		if columns := map[string]int{"root": 2, "docker": 2, "target": 3, "apt": 4, "conda": 4, "script": 4}; len(row) < 2 || len(row) != columns[row[1]] {
			t.Fatalf("malformed line: %q", line)
		}
		switch row[1] {
		case "target":
			wanted = append(wanted, row[2])
		case "script":
			if _, err := os.Stat(filepath.Join("tools", row[2])); err != nil {
				t.Error(err)
			}
		}
	}
	for _, m := range regexp.MustCompile(` deps-([a-z0-9-]+)`).FindAllStringSubmatch(read(t, "Makefile")+read(t, ".ci/run"), -1) {
		wanted = append(wanted, m[1])
	}
	for _, target := range wanted {
		if !slices.Contains(listed, target) {
			t.Errorf("tools/prerequisites.txt has no target %s", target)
		}
	}
}

// TestMissingPrerequisites runs tools/deps.sh on hosts that cannot install what `make test` needs.
func TestMissingPrerequisites(t *testing.T) {
	for _, c := range []struct {
		name, uid string
		apt       string // the body of a fake apt-get; "" if the host has none
		want      []string
	}{
		{"no root", "1000", "exit 0", []string{"needs root, for containers", "restic", "go test ./internal/core/..."}},
		{"no apt", "0", "", []string{"has no apt", "restic", "rsync", "acl", "go test ./internal/core/..."}},
		{"apt fails", "0", "echo 'E: Unable to locate package restic' >&2; exit 100", []string{"locate package restic", "Cannot install"}},
		{"apt installs nothing", "0", "exit 0", []string{"still missing", "restic"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			path := t.TempDir()
			for name, body := range map[string]string{"id": "echo " + c.uid, "apt-get": c.apt} {
				if body == "" {
					continue
				}
				if err := os.WriteFile(filepath.Join(path, name), []byte("#!/bin/sh\n"+body+"\n"), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			cmd := exec.CommandContext(t.Context(), "tools/deps.sh", "test")
			cmd.Env = []string{"PATH=" + path, "BIN=" + t.TempDir()}
			out, err := cmd.CombinedOutput()
			if err == nil {
				t.Errorf("it succeeded:\n%s", out)
			}
			for _, text := range c.want {
				if !strings.Contains(string(out), text) {
					t.Errorf("the output lacks %q:\n%s", text, out)
				}
			}
		})
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}
