package compose

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// table indexes rules by mapping, then by key. Mappings without rules have user-defined keys or are accepted as
// they are.
type table map[string]map[string]rule

func newTable() table {
	t := table{}
	for _, r := range rules() {
		if t[r.at] == nil {
			t[r.at] = map[string]rule{}
		}
		for key := range strings.FieldsSeq(r.keys) {
			t[r.at][key] = r
		}
	}
	return t
}

// below returns the rule path for the value of a key. A user-defined name counts as *.
func (t table) below(at, key string) string {
	if _, known := t[at][key]; !known && at != "" {
		key = "*"
	}
	return strings.TrimPrefix(at+"."+key, ".")
}

// finding is a key in a file that must be reported to the user.
type finding struct {
	path string // with the file's names and indexes
	rule
	said string // overrides the rule's message
}

// find returns the keys that have a value and are rejected, sorted by path.
func (t table) find(model map[string]any) []finding {
	var found []finding
	t.walk(&found, "", "", model)
	slices.SortFunc(found, func(a, b finding) int { return strings.Compare(a.path, b.path) })
	return found
}

func (t table) walk(found *[]finding, at, path string, value any) {
	switch v := value.(type) {
	case map[string]any:
		for key, below := range v {
			here := strings.TrimPrefix(path+"."+key, ".")
			r, known := t[at][key]
			switch {
			case strings.HasPrefix(key, "x-"): // an extension key
			case t[at] != nil && !known && !isZero(below):
				*found = append(*found, finding{path: here, rule: rule{skep: refused, why: "Skep does not support this key"}})
			case known && r.skep == refused && !isZero(below):
				*found = append(*found, finding{path: here, rule: r})
			default:
				t.walk(found, t.below(at, key), here, below)
			}
		}
	case []any:
		for i, below := range v {
			t.walk(found, at, fmt.Sprintf("%s[%d]", path, i), below)
		}
	}
}

// selected reports whether a path is outside all services of inactive profiles.
func selected(path string, p *types.Project) bool {
	rest, ok := strings.CutPrefix(path, "services.")
	if !ok {
		return true
	}
	_, there := p.Services[rest[:strings.IndexAny(rest+".", ".[")]]
	return there
}

// refuse turns the keys that a swarm cannot honour into an error.
func refuse(found []finding) error {
	var errs []error
	for _, f := range found {
		if f.skep == refused {
			errs = append(errs, fmt.Errorf("%s: %s", f.path, f.why))
		}
	}
	return errors.Join(errs...)
}

// notes returns the messages of the findings that have their own.
func notes(found []finding) []string {
	var out []string
	for _, f := range found {
		if f.said != "" {
			out = append(out, f.path+": "+f.said)
		}
	}
	return out
}

// maxListed bounds the places or variables that one note names.
const maxListed = 3

// isZero reports whether a value is equivalent to unset.
func isZero(value any) bool {
	switch v := value.(type) {
	case nil:
		return true
	case bool:
		return !v
	case string:
		return v == ""
	case int:
		return v == 0
	case []any:
		return len(v) == 0
	case map[string]any:
		return len(v) == 0
	default:
		return false
	}
}
