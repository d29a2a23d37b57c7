package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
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
			files := []string{filepath.Join(t.TempDir(), "list"), filepath.Join(t.TempDir(), "results")}
			for i, text := range []string{c.list, c.results} {
				if err := os.WriteFile(files[i], []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			err := run(files)
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("got error %v, want %q", err, c.want)
			}
		})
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
