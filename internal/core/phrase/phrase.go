// Package phrase puts counts and lists of names into the words of a message. It keeps no state, and leaves the order
// and the quoting of names to the caller.
package phrase

import (
	"fmt"
	"strings"
)

// Plural returns "1 thing" or "n things".
func Plural(n int, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}

// First lists at most limit names, and counts the others, as in "a, b and 3 more".
func First(limit int, names []string) string {
	if len(names) <= limit {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:limit], ", "), len(names)-limit)
}

// Few is First with the limit for short names, such as those of nodes and services.
func Few(names []string) string {
	const limit = 8
	return First(limit, names)
}
