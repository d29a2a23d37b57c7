package compose

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/network"
	"go.yaml.in/yaml/v4"
)

// The words of the table for what `docker stack deploy` does with a key.
const (
	same    = "yes"
	uses    = "uses it, with a warning"
	warns   = "drops it, with a warning"
	drops   = "drops it silently"
	refuses = "refuses the file"
)

// use is one key in a small compose file, and the same file without it. Both are JSON, which YAML contains.
type use struct {
	rule

	key, with, without string
}

// uses returns a use of every key that there is a rule for.
func usesOf(t *testing.T) []use {
	t.Helper()
	data, err := os.ReadFile("testdata/keys.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var samples map[string]map[string]map[string]any
	if err := yaml.Unmarshal(data, &samples); err != nil {
		t.Fatal(err)
	}
	var out []use
	for _, r := range rules() {
		for key := range strings.FieldsSeq(r.keys) {
			sample, ok := samples[r.at][key]
			if !ok {
				t.Errorf("testdata/keys.yaml does not use %s.%s", r.at, key)
				continue
			}
			if sample["services"] == nil && strings.HasPrefix(r.at, "services.") {
				sample = map[string]any{"services": map[string]any{"a": sample}}
			}
			one := use{rule: r, key: key}
			for _, text := range []*string{&one.with, &one.without} {
				whole := map[string]any{
					"services": map[string]any{"a": map[string]any{"image": "x"}, "b": map[string]any{"image": "x"}},
					"networks": map[string]any{"n": nil}, "volumes": map[string]any{"v": nil},
					"secrets": map[string]any{"s": map[string]any{"file": "file"}}, "configs": map[string]any{"c": map[string]any{"file": "file"}},
				}
				merge(whole, sample)
				if text == &one.without && !without(whole, strings.Split(r.at, "."), key) {
					t.Errorf("testdata/keys.yaml: the sample for %s.%s does not have the key", r.at, key)
				}
				b, err := json.Marshal(whole)
				if err != nil {
					t.Fatal(err)
				}
				*text = string(b)
			}
			out = append(out, one)
		}
	}
	return out
}

// merge puts what is in from into what is there.
func merge(into, from map[string]any) {
	for key, value := range from {
		below, isMap := value.(map[string]any)
		there, wasMap := into[key].(map[string]any)
		switch {
		case isMap && wasMap:
			merge(there, below)
		case isMap:
			there = map[string]any{}
			merge(there, below)
			into[key] = there
		case value != nil:
			if list, ok := value.([]any); ok {
				value = copied(list)
			}
			into[key] = value
		default:
			into[key] = nil
		}
	}
}

func copied(list []any) []any {
	out := slices.Clone(list)
	for i, one := range out {
		if m, ok := one.(map[string]any); ok {
			fresh := map[string]any{}
			merge(fresh, m)
			out[i] = fresh
		}
	}
	return out
}

// without removes a key from the mapping at a place. A * is the first name there that the base file does not
// have, or the first at all.
func without(value any, at []string, key string) bool {
	if list, ok := value.([]any); ok && len(list) > 0 {
		value = list[0]
	}
	m, ok := value.(map[string]any)
	if !ok {
		return false
	}
	if len(at) == 0 || at[0] == "" {
		_, had := m[key]
		delete(m, key)
		return had
	}
	if at[0] != "*" {
		return without(m[at[0]], at[1:], key)
	}
	for _, name := range slices.Sorted(maps.Keys(m)) {
		if without(m[name], at[1:], key) {
			return true
		}
	}
	return false
}

// keyDir makes a directory with the files that the samples name, and a compose file.
func keyDir(t *testing.T, text string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "s")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"file": "K=v\n", "other": "K=w\n", "quoted": "K='v'\n", "other.yaml": "services: {other: {image: x, hostname: h}}", "compose.yaml": text,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return filepath.Join(dir, "compose.yaml")
}

// seen is what a tool made of a compose file.
type seen struct {
	asked string // of the swarm, in JSON
	said  string // to the user
	err   error
}

var optionLabels = regexp.MustCompile(`"(skep\.[a-z-]+)":`)

// withSkep reads a file as `skep deploy` does.
func withSkep(t *testing.T, text string) seen {
	t.Helper()
	s, err := Load(t.Context(), Options{Files: []string{keyDir(t, text)}, Env: []string{"GIVEN=1"}})
	if err != nil {
		return seen{err: err}
	}
	said := strings.Join(s.Notes, "\n")
	s.Notes = nil
	b, err := json.Marshal(s)
	return seen{string(b), said, err}
}

// withDocker has `docker stack deploy` read files, several at a time.
func withDocker(t *testing.T, texts []string) map[string]seen {
	t.Helper()
	out, mu := map[string]seen{}, sync.Mutex{}
	t.Run("docker", func(t *testing.T) {
		for _, text := range texts {
			t.Run("", func(t *testing.T) {
				t.Parallel()
				s, stderr, err := dockerDeploy(t, "s", keyDir(t, text), "GIVEN=1")
				slices.SortFunc(s.networks, func(a, b network.CreateRequest) int { return strings.Compare(a.Name, b.Name) })
				b, _ := json.Marshal([]any{s.services, s.networks, s.secrets, s.configs}) // they came as JSON
				mu.Lock()
				defer mu.Unlock()
				out[text] = seen{string(b), stderr, err}
			})
		}
	})
	return out
}

// dockerFile has what `docker stack deploy` did with each key.
const dockerFile = "testdata/keys.docker.json"

// withDockerBefore returns what `docker stack deploy` does with each key. It takes hundreds of calls to find out, so
// that is done in a full run only, and compared with what was seen before.
func withDockerBefore(t *testing.T, list []use) map[string]string {
	t.Helper()
	before := map[string]string{}
	data, err := os.ReadFile(dockerFile)
	if err == nil {
		err = json.Unmarshal(data, &before)
	}
	if err != nil && !*update {
		t.Fatal(err)
	}
	if !*update && os.Getenv("SKEP_FULL") == "" {
		return before
	}
	if _, err := exec.LookPath("docker"); err != nil {
		t.Skip("the docker client is not installed")
	}
	var texts []string
	for _, u := range list {
		texts = append(texts, u.with, u.without)
	}
	slices.Sort(texts)
	seen, now := withDocker(t, slices.Compact(texts)), map[string]string{}
	for _, u := range list {
		now[u.path()] = judge(u, seen[u.with], seen[u.without])
	}
	if !*update {
		if diff := gocmp.Diff(before, now); diff != "" {
			t.Errorf("`docker stack deploy` does something else than before (-before +now; rewrite with -update):\n%s", diff)
		}
		return now
	}
	data, err = json.MarshalIndent(now, "", "  ")
	if err == nil {
		err = os.WriteFile(dockerFile, append(data, '\n'), 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	return now
}

// path is where the key is, with * for any name.
func (u use) path() string { return strings.TrimPrefix(u.at+"."+u.key, ".") }

// TestKeys uses every key of compose files with both tools and compares what the swarm is asked for with what it is
// asked for without the key. The table in the documentation says what came of it.
func TestKeys(t *testing.T) {
	list := usesOf(t)
	docker := withDockerBefore(t, list)
	known := map[string]seen{} // many files are the same without their key
	read := func(text string) seen {
		if _, ok := known[text]; !ok {
			known[text] = withSkep(t, text)
		}
		return known[text]
	}
	var rows []row
	for _, u := range list {
		path := u.path()
		if docker[path] == "" {
			t.Errorf("%s: it has not been tested with `docker stack deploy`: run the test with -update", path)
		}
		with, bare := read(u.with), read(u.without)
		got, labels := idle, ""
		switch {
		case with.err != nil && strings.Contains(with.err.Error(), u.key+": "+u.why):
			got = refused
		case with.err != nil:
			t.Errorf("%s: %v", path, with.err)
		case with.asked != bare.asked:
			got = used
			for _, m := range optionLabels.FindAllStringSubmatch(with.asked, -1) {
				if label := "`" + m[1] + "`"; bare.err == nil && !strings.Contains(bare.asked, m[1]) && !strings.Contains(labels, label) {
					labels += ", " + label
				}
			}
		case with.said != bare.said:
			got = "no effect, with a note"
		}
		if got != u.skep && (got != idle || u.skep != fixed) {
			t.Errorf("%s: the rule says %q, but it is %q", path, u.skep, got)
		}
		rows = append(rows, row{u.at, u.key, u.what(), docker[path], cmp.Or(strings.TrimPrefix(labels, ", "), u.both)})
	}
	if !t.Failed() {
		compareTable(t, keyTable(rows))
	}
}

// judge says what `docker stack deploy` did with a key.
func judge(u use, with, bare seen) string {
	warned := strings.Contains(with.said, cmp.Or(map[string]string{"host_ip": "IP-address"}[u.key], u.key))
	switch changed := with.asked != bare.asked; {
	case with.err != nil:
		return refuses
	case changed && warned:
		return uses
	case changed:
		return same
	case warned:
		return warns
	case u.skep == idle || u.skep == fixed:
		return string(idle)
	default:
		return drops
	}
}

// what says what becomes of a key with `skep deploy`.
func (r rule) what() string {
	switch {
	case r.why == "":
		return string(r.skep)
	case r.skep == used:
		return string(r.skep) + ", " + r.why
	default:
		return string(r.skep) + ": " + r.why
	}
}

// row is what the table says of a key.
type row struct{ at, key, skep, docker, both string }

// compareTable keeps the table of keys in the documentation as it was seen.
func compareTable(t *testing.T, want string) {
	t.Helper()
	const (
		file  = "../../../docs/reference/compose-keys.md"
		begin = "<!-- The table of keys is written by `go test ./internal/edge/compose -update`. -->\n"
		end   = "<!-- End of the table. -->\n"
	)
	page, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, found := strings.Cut(string(page), begin)
	have, after, ended := strings.Cut(rest, end)
	if !found || !ended {
		t.Fatalf("%s has no place for the table", file)
	}
	if *update {
		if err := os.WriteFile(file, []byte(before+begin+want+end+after), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if diff := gocmp.Diff(want, have); diff != "" {
		t.Errorf("-want +got (rewrite with -update):\n%s", diff)
	}
}

// keyTable formats the rows as Markdown. Keys of one mapping with the same behavior share a row.
func keyTable(rows []row) string {
	var out strings.Builder
	heading := ""
	for i, r := range rows {
		alike := func(o row) bool { o.key = r.key; return o == r }
		if slices.ContainsFunc(rows[:i], alike) {
			continue
		}
		place, inService := strings.CutPrefix(r.at, "services.*")
		next := map[bool]string{true: "Services", false: "The rest of the file"}[inService]
		if inService && place != "" {
			next = "Parts of a service"
		}
		if next != heading {
			heading = next
			fmt.Fprintf(&out, "\n## %s\n\n| keys | `skep deploy` | `docker stack deploy` | the same with both |\n|---|---|---|---|\n", heading)
		}
		var names []string
		for _, o := range rows[i:] {
			if alike(o) {
				names = append(names, "`"+o.key+"`")
			}
		}
		keys := strings.Join(names, ", ")
		place = strings.ReplaceAll(strings.TrimPrefix(place, "."), "*", "NAME")
		if place != "" {
			keys = "`" + place + "`: " + keys
		}
		fmt.Fprintf(&out, "| %s | %s | %s | %s |\n", keys, r.skep, r.docker, r.both)
	}
	return out.String() + "\n"
}
