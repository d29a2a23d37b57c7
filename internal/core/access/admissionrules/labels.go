package admissionrules

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
)

// RestrictedLabels is the name of the rule for label keys and values.
const RestrictedLabels = "restricted-labels"

// What a single * matches. In a value, it cannot span the operators, quotes and lists of a proxy's routing rule.
const (
	keyWildcard   = `[^.]*`
	valueWildcard = `[A-Za-z0-9_./:-]*`
)

func withoutSpace(text string) string { return strings.Join(strings.Fields(text), "") }

func readLabelPattern(v string) (string, error) {
	key, value, allows := strings.Cut(withoutSpace(v), "=")
	if key == "" || strings.Contains(v, "#") {
		return "", fmt.Errorf("%q is not a label pattern: write KEY or KEY=VALUE, without #, such as 'traefik.**' or traefik.enable=true", v)
	}
	key = strings.ToLower(key)
	if allows {
		return key + "=" + value, nil
	}
	return key, nil
}

// matches reports whether all of a text matches a pattern, in which ** is anything and * is the expression wildcard.
func matches(pattern, wildcard, text string) bool {
	expression := strings.NewReplacer(`\*\*`, `.*`, `\*`, wildcard).Replace(regexp.QuoteMeta(pattern))
	ok, err := regexp.MatchString(`(?s)^`+expression+`$`, text)
	return ok && err == nil
}

// restrictedLabels finds the labels of a service and its containers whose key matches a pattern, but that no KEY=VALUE
// pattern allows. Keys ignore case, as they do in Traefik, and white space is ignored.
func restrictedLabels(_ Set, spec *api.ServiceSpec, patterns []string) []Finding {
	var out []Finding
	for _, labels := range []map[string]string{spec.GetAnnotations().GetLabels(), spec.GetTask().GetContainer().GetLabels()} {
		for _, key := range slices.Sorted(maps.Keys(labels)) {
			if instead := labelRefusal(patterns, key, labels[key]); instead != "" {
				label := key + "=" + labels[key]
				out = append(out, Finding{key: label, What: "the label " + label, Instead: instead})
			}
		}
	}
	return out
}

// labelRefusal returns what to do about a label that the patterns refuse, or "" if they allow it.
func labelRefusal(patterns []string, key, value string) string {
	restricted := false
	var allowed []string
	for _, pattern := range patterns {
		keys, values, allows := strings.Cut(pattern, "=")
		if !matches(keys, keyWildcard, strings.ToLower(withoutSpace(key))) {
			continue
		}
		restricted = true
		if !allows {
			continue
		}
		escapes := strings.Contains(value, "..") && !strings.Contains(values, "..") && !strings.Contains(values, "**") // from a path
		if !escapes && matches(values, valueWildcard, withoutSpace(value)) {
			return ""
		}
		allowed = append(allowed, values)
	}
	switch {
	case len(allowed) > 0:
		return "use a value that matches " + strings.Join(allowed, " or ")
	case restricted:
		return "remove the label"
	}
	return ""
}

// CheckBinds is Check for a new service and the rule on bind mounts alone.
func (s Set) CheckBinds(spec *api.ServiceSpec) []Finding {
	r, _ := ByName(noBindMounts) // it exists
	return s.check(r, nil, spec)
}

// CheckSecret returns the violations of a secret that a driver provides. The driver selects the value by its labels.
func (s Set) CheckSecret(a *api.Annotations) []Finding {
	s.kind = "secret"
	r, _ := ByName(RestrictedLabels) // it exists
	return s.check(r, nil, &api.ServiceSpec{Annotations: a})
}
