package policycmd

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/sim/golden"
)

// TestRuleLines checks that the output of `skep policy export` can be parsed.
func TestRuleLines(t *testing.T) {
	for _, p := range []*skepv1.PolicyInfo{
		{Rule: "no-root", Mode: "warn", Stacks: []string{"a", "b"}},
		{Rule: "no-low-ports", Mode: "enforce", Values: []string{"443", "80"}, Except: []string{"c"}},
	} {
		rules, err := parseRules("file", ruleLine(p))
		if err != nil {
			t.Fatal(err)
		}
		r := rules[0]
		back := &skepv1.PolicyInfo{Rule: r.GetRule(), Mode: "enforce", Values: r.GetValues(), Stacks: r.GetStacks(), Except: r.GetExcept()}
		if r.GetWarn() {
			back.Mode = "warn"
		}
		if ruleLine(back) != ruleLine(p) {
			t.Errorf("%s became %s", ruleLine(p), ruleLine(back))
		}
	}
}

// TestRuleTable compares the table in the docs with the rules; -update rewrites it.
func TestRuleTable(t *testing.T) {
	const (
		file  = "../../../../docs/operate/admission.md"
		begin = "<!-- The table of rules is written by `go test ./internal/edge/cli/... -update`. -->\n"
		end   = "<!-- End of the table. -->\n"
	)
	page, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, _ := strings.Cut(string(page), begin)
	have, after, found := strings.Cut(rest, end)
	if !found {
		t.Fatalf("%s has no place for the table", file)
	}
	want := "\n| rule | refuses | takes |\n|---|---|---|\n"
	for _, r := range admissionrules.Rules() {
		takes := ""
		if r.Values != "" {
			takes = "`" + r.Values + "`: " + r.ValuesMean
		}
		if len(r.Default) > 0 {
			takes += ". Without any: `" + strings.Join(r.Default, "`, `") + "`"
		}
		want += fmt.Sprintf("| `%s` | %s | %s |\n", r.Name, r.Meaning, takes)
	}
	want += "\n"
	if golden.Updating() {
		if err := os.WriteFile(file, []byte(before+begin+want+end+after), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if diff := cmp.Diff(want, have); diff != "" {
		t.Errorf("-want +got (rewrite with -update):\n%s", diff)
	}
}

func FuzzParseRules(f *testing.F) {
	f.Add("no-root --except a\n# x\nmax-replicas 3")
	f.Fuzz(func(t *testing.T, text string) {
		rules, err := parseRules("file", text)
		if (err == nil) != (len(rules) > 0) {
			t.Errorf("%q: %v, %v", text, rules, err)
		}
	})
}
