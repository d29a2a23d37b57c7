package skep

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// runCI runs a copy of .ci/run with a make that only records its targets, and fails for one of them.
func runCI(t *testing.T, failing string, stages ...string) (targets []string, output string, err error) {
	t.Helper()
	dir := t.TempDir()
	fakeMake := "#!/bin/sh\nfor target; do :; done\necho $target >>targets\n[ $target != '" + failing + "' ]\n"
	if err := errors.Join(os.Mkdir(dir+"/.ci", 0o755), os.WriteFile(dir+"/.ci/run", []byte(read(t, ".ci/run")), 0o700),
		os.WriteFile(dir+"/make", []byte(fakeMake), 0o700), os.WriteFile(dir+"/targets", nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "bash", append([]string{dir + "/.ci/run"}, stages...)...)
	cmd.Env = []string{"PATH=" + dir + ":" + os.Getenv("PATH")}
	out, err := cmd.CombinedOutput()
	return strings.Fields(read(t, filepath.Join(dir, "targets"))), string(out), err
}

func TestCIRunsAllStages(t *testing.T) {
	targets, out, err := runCI(t, "unit-slow")
	if err == nil || !strings.Contains(out, "to repeat what has failed: .ci/run unit-slow\n") {
		t.Errorf("got %v:\n%s", err, out)
	}
	for _, want := range []string{"test", "unit-slow", "unit-buildkit", "unit-examples", "e2e", "race-control", "lint", "generate-check"} {
		if !slices.Contains(targets, want) {
			t.Errorf("%s is not among %q", want, targets)
		}
	}
}

func TestCIRunsNamedStages(t *testing.T) {
	if targets, out, err := runCI(t, "", "unit-slow", "lint"); err != nil || !slices.Equal(targets, []string{"deps-ci", "unit-slow", "lint"}) {
		t.Errorf("it ran %q: %v\n%s", targets, err, out)
	}
	if targets, out, err := runCI(t, "", "lint", "slow"); err == nil || len(targets) > 0 || !strings.Contains(out, "slow is not a stage") {
		t.Errorf("with an unknown stage, it ran %q: %v\n%s", targets, err, out)
	}
}
