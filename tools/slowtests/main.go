// Command slowtests prints the arguments with which `go test` runs the slow tier: a pattern for -run, and packages.
//
//	slowtests [PACKAGE...]
//
// It finds the tests below the current directory that use the package internal/sim/slow. The packages in its arguments
// come first. It fails for a test that the short tier could skip or shorten without being found.
package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
)

const slowPackage = `"github.com/skep-dev/skep/internal/sim/slow"`

func main() {
	args, err := arguments(os.DirFS("."), os.Args[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, "slowtests:", err)
		os.Exit(1)
	}
	_, _ = fmt.Fprintln(os.Stdout, args) // go test then runs nothing, which tools/skipcheck reports
}

func arguments(root fs.FS, packages []string) (string, error) {
	var names []string
	err := fs.WalkDir(root, ".", func(file string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains([]string{"bin", "dist", "testdata", ".git"}, entry.Name()):
			return fs.SkipDir
		case !strings.HasSuffix(file, ".go") || path.Dir(file) == "internal/sim/slow":
			return nil
		}
		found, err := slowTests(root, file)
		if dir := "./" + path.Dir(file); len(found) > 0 && !slices.Contains(packages, dir) {
			packages = append(packages, dir)
		}
		names = append(names, found...)
		return err
	})
	if err == nil && len(names) == 0 {
		err = errors.New("found no slow test: run it in the root of the repository")
	}
	slices.Sort(names)
	return "-run=^(" + strings.Join(slices.Compact(names), "|") + ")$ " + strings.Join(packages, " "), err
}

// slowTests returns the names of the tests in a file that use the package slow.
func slowTests(root fs.FS, file string) (names []string, _ error) {
	source, err := fs.ReadFile(root, file)
	if err != nil {
		return nil, err
	}
	parsed, err := parser.ParseFile(token.NewFileSet(), file, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	isUnitTest := !strings.HasPrefix(file, "e2e/")
	if isUnitTest && refersTo(parsed, "testing", "Short") {
		return nil, fmt.Errorf("%s: use slow.Skip or slow.Pick instead of testing.Short", file)
	}
	if slices.ContainsFunc(parsed.Imports, func(i *ast.ImportSpec) bool { return i.Path.Value == slowPackage && i.Name != nil }) {
		return nil, fmt.Errorf("%s: import the package slow under its own name", file)
	}
	for _, declaration := range parsed.Decls {
		if !refersTo(declaration, "slow", "Skip", "Pick") {
			continue
		}
		function, ok := declaration.(*ast.FuncDecl)
		if !ok || !strings.HasPrefix(function.Name.Name, "Test") {
			return nil, fmt.Errorf("%s: call slow.Skip and slow.Pick only in the body of a Test function", file)
		}
		names = append(names, function.Name.Name)
	}
	return names, nil
}

// refersTo reports whether some code uses one of the named functions of a package.
func refersTo(code ast.Node, pkg string, functions ...string) bool {
	for node := range ast.Preorder(code) {
		selector, ok := node.(*ast.SelectorExpr)
		if !ok || !slices.Contains(functions, selector.Sel.Name) {
			continue
		}
		if name, ok := selector.X.(*ast.Ident); ok && name.Name == pkg {
			return true
		}
	}
	return false
}
