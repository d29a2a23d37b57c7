package routes

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
)

// Successors returns the indexes of those sets of labels that have a route of some other labels. It returns none unless
// they have all of its routes together.
func Successors(labels map[string]string, candidates []map[string]string) (indexes []int) {
	old, _ := Parse(labels) // invalid labels have no routes
	for _, route := range old.Routes {
		at := slices.IndexFunc(candidates, func(other map[string]string) bool {
			spec, _ := Parse(other)
			return slices.ContainsFunc(spec.Routes, func(r *skepv1.Route) bool { return Address(r) == Address(route) })
		})
		if at < 0 {
			return nil
		}
		if !slices.Contains(indexes, at) {
			indexes = append(indexes, at)
		}
	}
	return indexes
}

// DeleteLabels deletes the labels for the router.
func DeleteLabels(labels map[string]string) {
	maps.DeleteFunc(labels, func(key, _ string) bool { return isOption(key) })
}
