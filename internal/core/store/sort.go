package store

import "slices"

// SortBy sorts a list in place, and computes each key once. The records of a large swarm do not fit the CPU's caches,
// so reading them for each comparison costs several times as much.
func SortBy[T, K any](list []T, key func(T) K, compare func(a, b K) int) {
	type entry struct {
		key   K
		index int
	}
	entries := make([]entry, len(list))
	for i, item := range list {
		entries[i] = entry{key(item), i}
	}
	slices.SortFunc(entries, func(a, b entry) int { return compare(a.key, b.key) })
	// Items can be large, so they move along the cycles of the permutation, without a copy of the list.
	for start := range entries {
		first, at := list[start], start
		for entries[at].index != start {
			from := entries[at].index
			list[at], entries[at].index = list[from], at
			at = from
		}
		list[at], entries[at].index = first, at
	}
}
