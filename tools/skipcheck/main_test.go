package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/sim/slow"
)

const results = `{"Action":"skip","Package":"github.com/skep-dev/skep/cmd/none"}
{"Action":"pass","Package":"github.com/skep-dev/skep/e2e/a","Test":"TestRuns"}
{"Action":"output","Package":"github.com/skep-dev/skep/e2e/a","Test":"TestKernel/esp","Output":"    a_test.go:7: no ESP\n"}
{"Action":"output","Package":"github.com/skep-dev/skep/e2e/a","Test":"TestKernel/esp","Output":"--- SKIP: TestKernel/esp (0.00s)\n"}
{"Action":"skip","Package":"github.com/skep-dev/skep/e2e/a","Test":"TestKernel/esp"}
`

func TestRun(t *testing.T) {
	const reported = "e2e/a TestKernel/esp: a_test.go:7: no ESP"
	for _, c := range []struct{ name, list, results, want string }{
		{"listed", "# comment\n\ne2e/a TestKernel/esp needs ESP\n", results, ""},
		{"pattern", "e2e/* Test*/esp needs ESP\n", results, ""},
		{"unlisted", "", results, reported},
		{"other package", "e2e/b TestKernel/esp needs ESP\n", results, reported},
		{"only the parent is listed", "e2e/a TestKernel needs ESP\n", results, reported},
		{"no reason", "e2e/a TestKernel/esp\n", results, ":1: want a package, a test and a reason"},
		{"empty results", "", "", "no test has passed"},
		{"only listed skips", "e2e/a Test*/esp needs ESP\n", strings.Replace(results, `"pass"`, `"run"`, 1), "no test has passed, and 1 were skipped"},
		{"truncated results", "", `{"Action":`, "unexpected EOF"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := check(t, c.list, c.results)
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("got error %v, want %q", err, c.want)
			}
		})
	}
}

// check runs the command on a list and results, and returns what it prints.
func check(t *testing.T, list, results string, flags ...string) (string, error) {
	t.Helper()
	files := []string{filepath.Join(t.TempDir(), "list"), filepath.Join(t.TempDir(), "results")}
	for i, text := range []string{list, results} {
		if err := os.WriteFile(files[i], []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var out strings.Builder
	err := run(append(flags, files...), &out)
	return out.String(), err
}

func TestShortTier(t *testing.T) {
	skipsSlow := strings.Replace(results, "no ESP", slow.Reason, 1)
	if out, err := check(t, "", skipsSlow, "-short"); err != nil || out != "" {
		t.Errorf("a slow test that is skipped: got %q, %v", out, err)
	}
	if _, err := check(t, "", skipsSlow); err == nil {
		t.Error("the slow tier may skip a slow test")
	}
	if _, err := check(t, "", results, "-short"); err == nil {
		t.Error("the short tier may skip any test")
	}
	const runsSlow = `{"Action":"pass","Package":"a","Test":"TestFast","Elapsed":1}
{"Action":"pass","Package":"a","Test":"TestWaits/long","Elapsed":10}
{"Action":"pass","Package":"a","Test":"TestWaits","Elapsed":11}`
	if out, err := check(t, "", runsSlow, "-short"); err != nil || !strings.HasSuffix(out, ":\n  10.0 s  a TestWaits/long\n") {
		t.Errorf("a slow test that has run: got %q, %v", out, err)
	}
}

// TestList checks that the repository's list is well-formed and names only packages that exist.
func TestList(t *testing.T) {
	list, err := readList("../../.ci/skips.txt")
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range list {
		if dirs, err := filepath.Glob(filepath.Join("../..", line.pkg)); err != nil || len(dirs) == 0 {
			t.Errorf("%s %s: the package does not exist", line.pkg, line.name)
		}
	}
}
