package store

import "slices"

// SortBy sorts a list in place, and computes each key once. The records of a large swarm do not fit the CPU's caches,
// so reading them for each comparison costs several times as much.
func SortBy[T, K any](list []T, key func(T) K, compare func(a, b K) int) {
	type entry struct {
		key   K
		index int
	}
	entries, unsorted := make([]entry, len(list)), slices.Clone(list)
	for i, item := range list {
		entries[i] = entry{key(item), i}
	}
	slices.SortFunc(entries, func(a, b entry) int { return compare(a.key, b.key) })
	for i, e := range entries {
		list[i] = unsorted[e.index]
	}
}
