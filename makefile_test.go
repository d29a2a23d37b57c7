package skep

import (
	"go/ast"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// makeVariable returns the words of a variable that the Makefile defines.
func makeVariable(t *testing.T, name string) []string {
	t.Helper()
	text, err := os.ReadFile("Makefile")
	if err != nil {
		t.Fatal(err)
	}
	m := regexp.MustCompile(`(?m)^` + name + ` [:?]= (.*)$`).FindStringSubmatch(strings.ReplaceAll(string(text), "\\\n", ""))
	if m == nil {
		t.Fatalf("the Makefile does not define %s", name)
	}
	return strings.Fields(m[1])
}

// TestE2EPackages checks that `make e2e` or `make interop` runs every package of end-to-end tests.
func TestE2EPackages(t *testing.T) {
	listed := append(makeVariable(t, "E2E"), "interop", "storage/loopcsi") // the last is in UNIT
	for _, f := range parse(t) {
		if name, ok := strings.CutPrefix(f.dir, "e2e/"); ok && f.test && !slices.Contains(listed, name) {
			t.Errorf("%s: add %s to E2E in the Makefile", f.path, name)
		}
	}
}

// TestFullTargets checks that exactly one target of `make full` runs each test that depends on SKEP_FULL.
func TestFullTargets(t *testing.T) {
	command := regexp.MustCompile(`(?m)^SKEP_FULL=1 .*?(?:-(run|skip) '(.*)' )?\./(\S+)$`)
	tests := fullTests(t)
	if len(tests) == 0 {
		t.Fatal("found no test that depends on SKEP_FULL")
	}
	targets := map[function][]string{}
	for _, target := range makeVariable(t, "FULL") {
		dryRun := exec.Command("make", "--dry-run", target)
		dryRun.Env = append(os.Environ(), "MAKEFLAGS=") // of a make that runs this test
		out, err := dryRun.CombinedOutput()
		if err != nil {
			t.Fatalf("make --dry-run %s: %v\n%s", target, err, out)
		}
		for _, m := range command.FindAllStringSubmatch(strings.ReplaceAll(string(out), "\\\n", ""), -1) {
			for _, test := range tests {
				if test.dir == m[3] && regexp.MustCompile(m[2]).MatchString(test.name) != (m[1] == "skip") {
					targets[test] = append(targets[test], target)
				}
			}
		}
	}
	for _, test := range tests {
		if len(targets[test]) != 1 {
			t.Errorf("%s in %s is run with SKEP_FULL=1 by the targets %q, want exactly one", test.name, test.dir, targets[test])
		}
	}
}

// function identifies a function or method by its directory and name.
type function struct{ dir, name string }

// fullTests returns the tests that read SKEP_FULL: directly, through e2e/harness, or through helpers of their package.
func fullTests(t *testing.T) []function {
	t.Helper()
	callers := map[function][]function{}
	var queue, tests []function
	for _, f := range parse(t) {
		for _, d := range f.ast.Decls {
			fn, ok := d.(*ast.FuncDecl)
			if !ok || !f.test || f.dir == "." {
				continue
			}
			caller := function{filepath.ToSlash(filepath.Dir(f.path)), fn.Name.Name}
			ast.Inspect(fn.Body, func(n ast.Node) bool {
				switch n := n.(type) {
				case *ast.Ident:
					callee := function{caller.dir, n.Name}
					callers[callee] = append(callers[callee], caller)
				case *ast.SelectorExpr:
					if x, ok := n.X.(*ast.Ident); ok && x.Name == "harness" && strings.HasSuffix(n.Sel.Name, "Full") {
						queue = append(queue, caller)
					}
				case *ast.BasicLit:
					if n.Value == `"SKEP_FULL"` {
						queue = append(queue, caller)
					}
				}
				return true
			})
		}
	}
	for seen := map[function]bool{}; len(queue) > 0; queue = queue[1:] {
		if fn := queue[0]; !seen[fn] {
			seen[fn] = true
			queue = append(queue, callers[fn]...)
			if strings.HasPrefix(fn.name, "Test") {
				tests = append(tests, fn)
			}
		}
	}
	return tests
}
