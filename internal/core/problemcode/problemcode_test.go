package problemcode

import (
	"errors"
	"flag"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "write the table of codes in the manual")

// declared returns the rows of the manual's table, and the names of the constants.
func declared(t *testing.T) (rows string, names []string) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "problemcode.go", nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	for _, declaration := range file.Decls {
		block := declaration.(*ast.GenDecl)
		var codes []string
		for _, spec := range block.Specs {
			constant := spec.(*ast.ValueSpec)
			names = append(names, constant.Names[0].Name)
			codes = append(codes, strings.ReplaceAll(constant.Values[0].(*ast.BasicLit).Value, `"`, "`"))
		}
		area := strings.TrimSuffix(strings.TrimPrefix(block.Doc.Text(), "Area: "), ".\n")
		rows += "| " + area + " | " + strings.Join(codes, ", ") + " |\n"
	}
	return rows, names
}

func TestManual(t *testing.T) {
	const page, header = "../../../docs/reference/status.md", "| area | codes |\n|---|---|\n"
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, _ := strings.Cut(string(text), header)
	_, after, _ := strings.Cut(rest, "\n\n")
	rows, _ := declared(t)
	want := before + header + rows + "\n" + after
	if *update {
		err = os.WriteFile(page, []byte(want), 0o644)
	} else if want != string(text) {
		err = errors.New("the table of codes in the manual is outdated: run `make generate`")
	}
	if err != nil {
		t.Error(err)
	}
}

func TestEveryCodeHasAHeadline(t *testing.T) {
	rows, _ := declared(t)
	for _, code := range regexp.MustCompile("`(.+?)`").FindAllStringSubmatch(rows, -1) {
		if headline := Headlines()[code[1]]; headline == "" || len(headline) > 50 {
			t.Errorf("give %s a short headline in Headlines", code[1])
		}
	}
}

// TestSources checks that the packages which report problems use each declared code, and no other.
func TestSources(t *testing.T) {
	notCodes := []string{`"replicated-job"`, `"global-job"`, `"mac-address"`, `"post-start"`, `"pre-stop"`, `"skip-running"`}
	var all strings.Builder
	for _, dir := range []string{
		"core/status/health", "core/task/jobs", "control/insight", "control/autoscaler", "control/features/signatures", "control/features/accounts",
	} {
		files, _ := filepath.Glob("../../" + dir + "/*.go")
		for _, file := range files {
			source, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if strings.HasSuffix(file, "_test.go") {
				continue
			}
			all.Write(source)
			for _, literal := range regexp.MustCompile(`"[a-z]+(-[a-z]+)+"`).FindAllString(string(source), -1) {
				if !slices.Contains(notCodes, literal) {
					t.Errorf("%s: declare the code %s in the package problemcode", file, literal)
				}
			}
		}
	}
	_, names := declared(t)
	for _, name := range names {
		if !regexp.MustCompile(`\bproblemcode\.` + name + `\b`).MatchString(all.String()) {
			t.Errorf("nothing reports %s", name)
		}
	}
}
