package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/policy"
)

const floating = `services:
  web:
    image: nginx
    ports: ["80:80"]
    deploy:
      resources: {limits: {memory: 64m, cpus: "1"}}
`

func TestPolicyTest(t *testing.T) {
	dir := t.TempDir()
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	stack := file("compose.yaml", floating)
	refusal := "service shop_web: rule no-floating-tags refuses image nginx:latest: write a tag that names a version, like nginx:1.29"
	for _, c := range []struct {
		args string
		fine bool
		want string // in the output or the error
	}{
		{"", true, "service shop_web: no-low-ports: the published port 80: publish a port from 1024 on"},
		{"--rule no-floating-tags", false, refusal},
		{"--rule no-root --rule no-privileged", true, "1 service: no rule is broken"},
		{"--rules " + file("warn.txt", "\ufeffno-floating-tags --warn # for now\r\n\r\n"), true, "service shop_web: no-floating-tags: image nginx:latest"},
		{"--rules " + file("strict.txt", "skep policy set no-floating-tags --except monitoring\n"), false, refusal},
		{"--rules " + file("except.txt", "no-floating-tags --except=shop,monitoring\n"), true, "no rule is broken"},
		{"--rules " + file("typo.txt", "# ours\nno-floating-tag\n"), false, "typo.txt, line 2: there is no rule \"no-floating-tag\""},
		{"--rules " + file("empty.txt", "# nothing\n"), false, "empty.txt has no rules"},
		{"--rules " + file("twice.txt", "no-root\nno-root --warn\n"), false, "twice.txt, line 2: rule no-root is there twice"}, //nolint:dupword // that is the mistake
		{"--json --rule no-floating-tags", false, `"instead": "write a tag`},
	} {
		args := append([]string{"policy", "test", "--name", "shop"}, strings.Fields(c.args)...)
		out, err := skep(t, "unix:///nowhere", append(args, stack)...)
		if err != nil {
			out += err.Error()
		}
		if (err == nil) != c.fine || !strings.Contains(out, c.want) {
			t.Errorf("skep policy test %s: %v\n%s\nwant %s", c.args, err, out, c.want)
		}
	}
}

// TestRuleLines reads again what skep policy export prints.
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

// TestRuleTable holds the table in the docs against the rules; -update writes it anew.
func TestRuleTable(t *testing.T) {
	const file, begin, end = "../../../docs/operate/admission.md", "<!-- The table of rules is written by `go test ./internal/edge/cli -update`. -->\n", "<!-- End of the table. -->\n"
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
	for _, r := range policy.Rules() {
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
	if *update {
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
