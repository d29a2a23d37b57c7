package main

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestArguments(t *testing.T) {
	const header = "package a\nimport " + slowPackage + "\n"
	for _, c := range []struct{ name, source, want string }{
		{"skipped", header + "func TestB(t *testing.T) { slow.Skip(t) }\nfunc TestFast(t *testing.T) {}", "-run=^(TestB)$ ./first ./a"},
		{"shortened", header + "func TestB(t *testing.T) { run(slow.Pick(9, 1)) }", "-run=^(TestB)$ ./first ./a"},
		{"subtest", header + `func TestB(t *testing.T) { t.Run("c", func(t *testing.T) { slow.Skip(t) }) }`, "-run=^(TestB)$ ./first ./a"},
		{"in a helper", header + "func start(t *testing.T) { slow.Skip(t) }", "only in the body of a Test function"},
		{"in a variable", header + "var rounds = slow.Pick(9, 1)", "only in the body of a Test function"},
		{"renamed", "package a\nimport s " + slowPackage + "\nfunc TestB(t *testing.T) { s.Skip(t) }", "under its own name"},
		{"by hand", "package a\nfunc TestB(t *testing.T) { _ = testing.Short() }", "instead of testing.Short"},
		{"none", "package a\nfunc TestFast(t *testing.T) {}", "found no slow test"},
	} {
		t.Run(c.name, func(t *testing.T) {
			got, err := arguments(fstest.MapFS{"a/a_test.go": {Data: []byte(c.source)}}, []string{"./first"})
			if err != nil {
				got = err.Error()
			}
			if !strings.Contains(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

// TestRepository checks in the short tier that the slow one can be found.
func TestRepository(t *testing.T) {
	if _, err := arguments(os.DirFS("../.."), nil); err != nil {
		t.Error(err)
	}
}
