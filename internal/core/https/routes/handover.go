package routes

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
)

// AreTaken reports whether some labels have routes, and other sets of labels together have all of them.
func AreTaken(labels map[string]string, others []map[string]string) bool {
	var taken []string
	for _, other := range others {
		spec, _ := Parse(other) // invalid labels have no routes
		for _, r := range spec.Routes {
			taken = append(taken, Address(r))
		}
	}
	own, _ := Parse(labels)
	return len(own.Routes) > 0 && !slices.ContainsFunc(own.Routes, func(r *skepv1.Route) bool { return !slices.Contains(taken, Address(r)) })
}

// DeleteLabels deletes the labels for the router.
func DeleteLabels(labels map[string]string) {
	maps.DeleteFunc(labels, func(key, _ string) bool { return isOption(key) })
}
