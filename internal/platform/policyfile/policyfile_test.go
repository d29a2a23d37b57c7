package policyfile_test

import (
	"bytes"
	"errors"
	"flag"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v4"

	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/platform/policyfile"
)

var update = flag.Bool("update", false, "rewrite the schema in the manual")

func example(t testing.TB) []byte {
	t.Helper()
	text, err := os.ReadFile("testdata/policy.yaml")
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestRoundTrip(t *testing.T) {
	req, err := policyfile.Parse("f", example(t))
	if err != nil {
		t.Fatal(err)
	}
	var written bytes.Buffer
	if err := policyfile.Write(&written, req.GetPolicy()); err != nil || written.String() != string(example(t)) {
		t.Errorf("%v, wrote:\n%s", err, &written)
	}
	if !slices.Equal(req.GetSections(), swarmpolicy.Sections()) {
		t.Errorf("the file has the sections %q", req.GetSections())
	}
}

func TestErrorsNameTheLine(t *testing.T) {
	for text, want := range map[string]string{
		"teams:\n  - name: a\n    stacks: [a]\n    budgte: {}":       `f:4: there is no key "budgte" in an entry of teams; did you mean budget?`,
		"# rules\nadmision: []":                                      `f:2: there is no key "admision" in the file; did you mean admission?`,
		"kind: Policy":                                               `f:1: there is no key "kind" in the file: its keys are version, teams`,
		"users:\n  - name: a\n    role: operator\n    teams:":        "f:4: teams has no value",
		"users:\n  - name: a\n    role: operator\n    teams: []":     "f:2: user a has an empty scope",
		"users:\n  - name: a\n    role: operater":                    `f:2: user a: there is no role "operater"`,
		"users:\n  - name: a":                                        "f:2: an entry of users needs the key role",
		"users:\n  anna: {role: admin}":                              "f:2: users takes a list",
		"users:\negress: []":                                         "f:1: users has no value",
		"grants:\n  - {stack: a, mount: /srv, volume: v}":            "f:2: an entry of grants needs exactly one of",
		"grants:\n  - {stack: a, mount: /etc}":                       `f:2: "mount /etc" cannot be granted`,
		"egress: []\negress: []":                                     "f:2: egress is set twice: line 1 sets it as well",
		"egress:\n  - rule: none\n  - rule: private":                 "f:3: section egress has two entries for all services",
		"egress:\n  - rule: all":                                     "f:2: the egress rule for all services restricts nothing",
		"egress:\n  - {rule: none, team: a, stack: b}":               "f:2: egress rule: it is for both team a and stack b",
		"egress:\n  - {rule: none, team: ''}":                        "f:2: team has no value",
		"limits:\n  - stack: a\n    memory: lots":                    "f:3: memory: lots: it must be a size such as 512m or 8g",
		"limits:\n  - stack: a\n    cpus: 1,5":                       "f:3: cpus: 1,5: it must be a number such as 4 or 1.5",
		"admission:\n  - rule: no-root\n  - rule: no-rot":            `f:3: there is no rule "no-rot"`,
		"admission:\n  - rule: no-root\n    warn: maybe":             `f:3: warn: "maybe" must be true or false`,
		"trust:\n  - images: '*'":                                    "f:2: signature rule * needs either keys or `unsigned: true`",
		"trust:\n  - {images: '*', keys: [{name: k, pem: nothing}]}": "f:2: k has no public key",
		"closed-networks:\n  - warn: true":                           "f:2: an entry of closed-networks needs exactly one of",
		"version: 2\nteams: []":                                      "f:1: version: this version of Skep reads only version 1",
		"teams: [{name: a, stacks: a, nodes: node.label.team==a}]":   `f:1: team a: "node.label.team==a" is not a constraint`,
		"version: 1":                "f has no section",
		"teams: []\n---\nusers: []": "f:2: a second document begins here",
	} {
		if _, err := policyfile.Parse("f", []byte(text)); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
		if !policyfile.IsYAML([]byte(text)) {
			t.Errorf("%q is not taken for YAML", text)
		}
	}
}

func TestRuleListsAreNotYAML(t *testing.T) {
	for _, text := range []string{"", "no-root", "# baseline: production\n\nallowed-registries registry.example:5000\n", "skep policy set no-root"} {
		if policyfile.IsYAML([]byte(text)) {
			t.Errorf("%q is taken for YAML", text)
		}
	}
}

func TestAliasesCannotInflateAFile(t *testing.T) {
	text := "users:\n  - &u {name: a, role: viewer, stacks: [" + strings.Repeat("a,", 50_000) + "a]}\n" + strings.Repeat("  - *u\n", 50_000)
	if _, err := policyfile.Parse("f", []byte(text)); err == nil || !strings.Contains(err.Error(), "more than 200000 values") {
		t.Errorf("got %v", err)
	}
}

func TestSchema(t *testing.T) {
	data, err := policyfile.Schema()
	if err != nil {
		t.Fatal(err)
	}
	const published = "../../../docs/reference/policy.schema.json"
	if *update {
		err = os.WriteFile(published, append(data, '\n'), 0o644)
	}
	if stored, readErr := os.ReadFile(published); errors.Join(err, readErr) != nil || !bytes.Equal(bytes.TrimSpace(stored), data) {
		t.Errorf("%s is out of date: run `make generate` (%v)", published, errors.Join(err, readErr))
	}
	document, err := jsonschema.UnmarshalJSON(bytes.NewReader(data))
	if err != nil {
		t.Fatal(err)
	}
	compiler := jsonschema.NewCompiler()
	if err := compiler.AddResource("policy.json", document); err != nil {
		t.Fatal(err)
	}
	schema := compiler.MustCompile("policy.json")
	for text, valid := range map[string]bool{
		string(example(t)): true, "teams: [{name: a, stacks: [a], budgte: {}}]": false, "users: [{name: a}]": false, "allow: [gpus]": false,
	} {
		var value any
		if err := yaml.Unmarshal([]byte(text), &value); err != nil {
			t.Fatal(err)
		}
		if err := schema.Validate(value); (err == nil) != valid {
			t.Errorf("%s: %v", text, err)
		}
	}
}

// FuzzParse checks that what is written for an accepted file is accepted, and means the same.
func FuzzParse(f *testing.F) {
	f.Add(example(f))
	f.Add([]byte(`{"teams": [{"name": "1", "stacks": "true", "budget": {"memory": 1000}}]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		first, err := policyfile.Parse("f", text)
		if err != nil {
			return
		}
		var written bytes.Buffer
		if err := policyfile.Write(&written, first.GetPolicy()); err != nil {
			t.Fatal(err)
		}
		second, err := policyfile.Parse("written", written.Bytes())
		if err != nil || len(swarmpolicy.Diff(first.GetPolicy(), second.GetPolicy())) > 0 {
			t.Errorf("%v:\n%s", err, &written)
		}
	})
}

func TestExampleOfTheManual(t *testing.T) {
	page, err := os.ReadFile("../../../docs/operate/policy.md")
	if err != nil {
		t.Fatal(err)
	}
	_, text, _ := strings.Cut(string(page), "```yaml\n")
	text, _, _ = strings.Cut(text, "```")
	if _, err := policyfile.Parse("policy.md", []byte(text)); err != nil {
		t.Error(err)
	}
}
