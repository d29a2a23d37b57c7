package main

import (
	"os/exec"
	"strings"
	"testing"
)

// Repositories are read only by skep-git, in a container.
func TestNoGitLibrary(t *testing.T) {
	packages, err := exec.CommandContext(t.Context(), "go", "list", "-deps", ".").Output()
	if err != nil || strings.Contains(string(packages), "go-git") {
		t.Errorf("skep imports a git library, or go list has failed: %v", err)
	}
}
