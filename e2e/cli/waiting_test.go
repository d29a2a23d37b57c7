package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// A database that needs more than a minute to stop gets its whole grace period.
func TestDownWaitsForGracePeriod(t *testing.T) {
	t.Parallel()
	m, dir := newMachine(t), t.TempDir()
	file := filepath.Join(dir, "compose.yaml")
	if err := os.WriteFile(file, fmt.Appendf(nil, `services:
  db:
    image: %s
    entrypoint: [sh, -c, 'trap "sleep 63; : >/data/flushed; exit" TERM; while sleep 1; do :; done']
    stop_grace_period: 2m
    volumes: ["%s:/data"]
`, testimage.V1, dir), 0o600); err != nil {
		t.Fatal(err)
	}
	m.up(t).says(t, "is up at")
	m.skep(t, "deploy", "--load", harness.Images(t), "--name", "slow", "--wait", file).says(t, "1/1 running")
	m.skep(t, "down", "--data-root", m.path("data")).says(t, "grace period of 2m0s", "the node is stopped")
	if _, err := os.Stat(filepath.Join(dir, "flushed")); err != nil {
		t.Errorf("the container was killed before it had stopped: %v", err)
	}
}

func TestInterruptedWait(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.up(t).says(t, "is up at")
	m.skep(t, "load", harness.Images(t)).says(t, "Loaded image")
	script := `echo 'services: {web: {image: "` + testimage.V1 + `", entrypoint: [sleep, "600"], stop_grace_period: 1s, ` +
		`deploy: {update_config: {monitor: 1m}}}}' | timeout -s INT --preserve-status --foreground 10 "$0" deploy --name app --wait -`
	r := m.run(t, script, m.command(t, "sh", "-c", script, harness.SkepBinary(t)))
	if r.code != 130 || !strings.Contains(r.err, "updates that have begun continue") {
		t.Errorf("exit code %d:\n%s%s", r.code, r.out, r.err)
	}
}
