// Package spelling suggests corrections for mistyped names. It keeps no state, and leaves the valid names and the
// wording of the suggestion to the caller.
package spelling

import "github.com/agnivade/levenshtein"

// Nearest returns the word of a list that is closest to typed, or "" if none is close.
func Nearest(typed string, words []string) string {
	best, least := "", len(typed)/2+1
	for _, word := range words {
		distance := levenshtein.ComputeDistance(typed, word)
		if distance < least {
			best, least = word, distance
		}
	}
	return best
}
