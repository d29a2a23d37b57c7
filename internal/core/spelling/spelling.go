// Package spelling suggests corrections for mistyped names. It keeps no state, and leaves the valid names and the
// wording of the suggestion to the caller.
package spelling

// Nearest returns the word of a list that is closest to typed, or "" if none is close.
func Nearest(typed string, words []string) string {
	best, least := "", len(typed)/2+1
	for _, word := range words {
		if d := distance(typed, word); d < least {
			best, least = word, d
		}
	}
	return best
}

// distance counts the letters to add, remove or replace between two words.
func distance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			cost := diagonal
			if a[i] != b[j] {
				cost++
			}
			diagonal = row[j+1]
			row[j+1] = min(cost, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}
