package harness

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/core/backup/diagnosis"
)

// SkepBinary returns the path of the program under test: bin/skep, or skep in the directory SKEP_BIN, which is how
// `make cover` and `make race-swarm` select instrumented builds. It skips the test without that program or without root.
func SkepBinary(t *testing.T) string {
	t.Helper()
	path, err := filepath.Abs(filepath.Join(cmp.Or(os.Getenv("SKEP_BIN"), binDir), "skep"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(path); err != nil {
		t.Skipf("%s is not built: run make build", path)
	}
	if os.Geteuid() != 0 {
		t.Skip("needs root for namespaces and containers")
	}
	return path
}

// Skep is like TrySkep with a timeout of one minute.
func (s *Swarm) Skep(t *testing.T, node string, args ...string) (string, error) {
	t.Helper()
	return Try(t, time.Minute, SkepBinary(t), append([]string{"-H", "unix://" + s.Node(t, node).Socket}, args...)...)
}

// TrySkep runs a skep command against a node's socket.
func (s *Swarm) TrySkep(t *testing.T, timeout time.Duration, node string, args ...string) (string, error) {
	t.Helper()
	return Try(t, timeout, SkepBinary(t), append([]string{"-H", "unix://" + s.Node(t, node).Socket}, args...)...)
}

// WantProblem waits until `skep status` on a node lists a problem that contains all the words. Without words, it waits
// until there is no problem.
func (s *Swarm) WantProblem(t *testing.T, node string, timeout time.Duration, words ...string) {
	t.Helper()
	Eventually(t, timeout, fmt.Sprintf("status on %s reports %q", node, words), func() error {
		out, err := s.Skep(t, node, "--json", "status")
		var status struct{ Problems []string }
		if err != nil || json.Unmarshal([]byte(out), &status) != nil {
			return Unexpected(out, err)
		}
		if len(words) == 0 && len(status.Problems) == 0 || len(words) > 0 && slices.ContainsFunc(status.Problems, func(p string) bool {
			return !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(p, w) })
		}) {
			return nil
		}
		time.Sleep(400 * time.Millisecond)
		return fmt.Errorf("problems: %q", status.Problems)
	})
}

// WantNetCheckClean checks that `skep net check` finds no problem.
func (s *Swarm) WantNetCheckClean(t *testing.T, m string) {
	t.Helper()
	if out, err := Try(t, time.Minute, SkepBinary(t), "-H", "unix://"+s.Node(t, m).Socket, "net", "check"); err != nil {
		t.Errorf("skep net check: %v\n%s", err, out)
	}
}

// RecoveryFacts runs `skep recover` on a node's data root, with an unlock key unless that is empty.
func (s *Swarm) RecoveryFacts(t *testing.T, node, key string) diagnosis.Facts {
	t.Helper()
	args := []string{"recover", "--json", filepath.Join(s.Node(t, node).Dir, "data")}
	if key != "" {
		file := filepath.Join(t.TempDir(), "key")
		if err := os.WriteFile(file, []byte(key+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		args = append(args, "--unlock-key", file)
	}
	var f diagnosis.Facts
	if err := json.Unmarshal([]byte(Run(t, SkepBinary(t), args...)), &f); err != nil {
		t.Fatal(err)
	}
	return f
}
