package skep

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestFeatureTable checks that the table in ARCHITECTURE.md names only packages that exist, and all that decide or act.
func TestFeatureTable(t *testing.T) {
	layers := []string{"core", "control", "worker", "platform", "edge"}
	_, table, _ := strings.Cut(read(t, "ARCHITECTURE.md"), "| feature | "+strings.Join(layers, " | ")+" |\n")
	table, _, _ = strings.Cut(table, "\n\n")
	listed, name := map[string]bool{"internal/control/features": true}, regexp.MustCompile(`[\w/]+`)
	for row := range strings.Lines(table) {
		for i, layer := range layers {
			for _, pkg := range name.FindAllString(strings.Split(row, "|")[i+2], -1) {
				dir := filepath.Join("internal", layer, pkg)
				listed[dir] = true
				if _, err := os.Stat(dir); err != nil {
					t.Errorf("ARCHITECTURE.md: there is no %s", dir)
				}
			}
		}
	}
	parents := []string{"core", "control", "control/features", "worker"}
	for _, domain := range []string{"access", "backup", "https", "image", "network", "release", "status", "storage", "task"} {
		parents, listed["internal/core/"+domain] = append(parents, "core/"+domain), true
	}
	for _, parent := range parents {
		entries, _ := os.ReadDir(filepath.Join("internal", parent))
		for _, e := range entries {
			if dir := filepath.Join("internal", parent, e.Name()); e.IsDir() && e.Name() != "testdata" && !listed[dir] {
				t.Errorf("ARCHITECTURE.md: add %s to the table of features", dir)
			}
		}
	}
}
