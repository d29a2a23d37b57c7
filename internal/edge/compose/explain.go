package compose

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/platform/textfile"
)

// explain rewrites a loader error for users, naming the key and what it expects.
func explain(err error) error {
	text := err.Error()
	if m := regexp.MustCompile(`(?:^|: ) ?(\S+)\.([^\s.]+) false schema$`).FindStringSubmatch(text); m != nil {
		return unknownKey(m[1], m[2])
	}
	if m := regexp.MustCompile(`: (\S*) additional properties '([^']+)'.* not allowed$`).FindStringSubmatch(text); m != nil {
		return unknownKey(m[1], m[2])
	}
	if m := regexp.MustCompile(`error while interpolating (\S+): failed to cast to expected type: (.*)$`).FindStringSubmatch(text); m != nil {
		if value := regexp.MustCompile(`parsing ("(?:[^"\\]|\\.)*"): `).FindStringSubmatch(m[2]); value != nil {
			return fmt.Errorf("%s: %s is not a number", m[1], value[1])
		}
		if value, ok := strings.CutPrefix(m[2], "invalid boolean: "); ok {
			return fmt.Errorf("%s: %q must be true or false", m[1], value)
		}
	}
	if m := regexp.MustCompile(`required variable (\w+) is missing a value`).FindStringSubmatch(text); m != nil {
		return fmt.Errorf("read compose file: %w; set it in the environment or in .env, "+
			"or store it for all deployments with `skep env set STACK %s=VALUE`", err, m[1])
	}
	return fmt.Errorf("read compose file: %w", err)
}

// unknownKey reports an unknown key and suggests the most similar valid one.
func unknownKey(path, key string) error {
	t, place := newTable(), ""
	if path != "" {
		for name := range strings.SplitSeq(path, ".") {
			place = t.below(place, name)
		}
	}
	known := slices.Sorted(maps.Keys(t[place]))
	best := textfile.Similar(key, known)
	at := strings.TrimPrefix(path+"."+key, ".")
	if best == "" {
		return fmt.Errorf("%s: there is no such key in compose files", at)
	}
	return fmt.Errorf("%s: there is no such key in compose files; did you mean %s?", at, best)
}
