package compose

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"
)

// numbered repeats a format with the numbers from 1 to n, and their predecessors as the second argument.
func numbered(n int, format string) string {
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, format, i+1, i)
	}
	return text.String()
}

// Nothing decodes files beyond a limit: they are refused before the name of their stack is known.
func TestLimits(t *testing.T) {
	const web = "services: {web: {image: x}}\n"
	services := func(from string, n int) string { return "services:\n" + numbered(n, "  "+from+"%[1]d: {image: x}\n") }
	for name, c := range map[string]struct{ file, other, env, want string }{
		"keys":   {file: services("s", 50_000), want: "one may have 25000 keys"},
		"commas": {file: web + "x-a: [" + strings.Repeat("a,", 500_000) + "]", want: "more than 500000 lines and commas"},
		"documents": {
			file: strings.Repeat("---\nx-a: ["+strings.Repeat("a,", 60_000)+"]\n", 2), want: "the file has more than 100000 values",
		},
		"one profile":   {file: services("s", 1001) + "  debug: {profiles: [debug]}\n", want: "the stack has 1001 services"},
		"only profiles": {file: "services:\n" + numbered(10_001, "  s%[1]d: {profiles: [a]}\n"), want: "define more than 10000 services"},
		"services":      {file: services("s", 1001), want: "the stack has 1001 services, and a deployment can have 1000"},
		"included services": {
			file: "include: [other.yaml]\n" + services("s", 600), other: services("t", 600), want: "the stack has 1200 services",
		},
		"extended volumes": {
			file: "x-a: &a {extends: {file: other.yaml, service: web}}\nservices: {web: {<<: *a}}", want: "other.yaml: line 3: the file has more",
			other: web + "volumes:\n" + numbered(100_000, "  v%[1]d:\n"),
		},
		"repeated keys": {file: web + strings.Repeat("name: a\n", 20_000), want: `line 3: mapping key "name" already defined at line 2`},
		"aliases":       {file: web + "x-0: &a0 a\n" + numbered(40, "x-%d: &a%[1]d [*a%d, *a%[2]d]\n"), want: "aliases expand the file"},
		"merges": {
			file: web + "x-0: &a0 {}\n" + numbered(40, "x-%d: &a%[1]d {a: {<<: *a%d}, b: {<<: *a%[2]d}}\n"), want: "aliases expand the file",
		},
		"long aliases": {
			file: web + "x-a: &a " + strings.Repeat("a", 1<<16) + "\nx-b:\n" + strings.Repeat("- *a\n", 5000), want: "aliases expand the file",
		},
		"deep aliases": {file: web + "x-0: &a0 a\n" + numbered(70, "x-%d: &a%[1]d [*a%d]\n"), want: "nested more than 64 levels"},
		"cycle":        {file: "services: &a {<<: *a}", want: "inside its own anchor"},
		"ports": {
			file: "services:\n" + numbered(8, "  s%[1]d: {ports: ['1-65535:1-65535/udp']}\n"), want: "services.s8.ports: the stack has more",
		},
		"ports through a chain of extends": {
			file: "services:\n  s0: {ports: ['1-65535']}\n" + numbered(9, "  s%d: {extends: s%d}\n"), want: "services.s7.ports: the stack has more",
		},
		"ports from an extended file": {
			file:  "services:\n" + numbered(9, "  s%[1]d: {extends: {file: other.yaml, service: a}}\n"),
			other: "services: {a: {extends: {service: b}}, b: {ports: ['1-65535']}}", want: "services.s6.ports: the stack has more",
		},
		"variables": {file: web, env: "A0=a\n" + numbered(40, "A%d=$A%d${A%[2]d}\n"), want: ".env: line 25: references to variables expand"},
		"variables on one line": {
			file: web, env: `A0="a"` + numbered(40, ` export A%d="\"=$A%d"B='\\'A%[1]d="$A%[1]d$A%[1]d"`), want: ".env: line 1: references",
		},
		"variables with octal escapes": {
			file: web, env: "A=a\n" + strings.Repeat(`A="\0044A\0044\0101"`+"\n", 24), want: "references to variables expand",
		},
		"variables with quoted lines": {file: web, env: strings.Repeat("A=\"\nB=$A\n#$A\"\n", 40), want: "references to variables expand"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for file, text := range map[string]string{"compose.yaml": c.file, "other.yaml": c.other, ".env": c.env} {
				if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			_, err := Load(t.Context(), Options{Files: []string{filepath.Join(dir, "compose.yaml")}, Stored: func(string) (Stored, error) {
				t.Fatal("the files were decoded")
				return Stored{}, nil
			}})
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %s", err, c.want)
			}
		})
	}
}

func TestOrdinaryEnvFiles(t *testing.T) {
	for _, text := range []string{
		"DOMAIN=x\n" + strings.Repeat("# H=a.$DOMAIN\n", 100),
		"A=x\nA=\"\n" + strings.Repeat("a line with $A\n", 100) + "\"\n",
		strings.Repeat("A='$A$A' # B=$B$B\n", 100),
		strings.Repeat("PATH=$PATH:/bin\n", 1000),
		"V0=x\n" + numbered(1000, "V%d=${V%d}/a\n"),
	} {
		if err := checkExpansion(".env", []byte(text), nil); err != nil {
			t.Errorf("%.30q: %v", text, err)
		}
	}
	if checkExpansion(".env", []byte("B="+strings.Repeat("$A", 300)), map[string]string{"A": strings.Repeat("a", 1<<20)}) == nil {
		t.Error("the variables of earlier files do not count")
	}
}

func TestWithinLimits(t *testing.T) {
	many := "services:\n" + numbered(1001, "  s%[1]d: {image: x}\n")
	for name, c := range map[string]struct {
		file string
		o    Options
	}{
		"selected services": {many, Options{Partial: true}},
		"profiles":          {file: many + "---\nservices: {s1: {profiles: [debug]}}\n"},
		"chain of merges":   {file: "services:\n  s0: &a0 {image: x}\n" + numbered(999, "  s%d: &a%[1]d {<<: *a%d}\n")},
		"cycle of extends":  {file: "services: {a: {extends: b, ports: [80]}, b: {extends: a}}"},
		"replaced ports":    {file: "services:\n  s0: {ports: ['1-65535']}\n" + numbered(9, "  s%[1]d: {extends: s0, ports: !override [80]}\n")},
		"environment":       {file: "services:\n  web:\n    environment:\n" + numbered(20_000, "      V%[1]d: a\n")},
	} {
		if err := checkFiles(c.o, []types.ConfigFile{{Content: []byte(c.file)}}, ""); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
