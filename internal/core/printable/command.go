package printable

import "strings"

// Command returns words as a line that a user can paste into a shell. It quotes only the words that need it.
func Command(words ...string) string {
	out := make([]string, len(words))
	for i, w := range words {
		isExpanded := strings.HasPrefix(w, "=") // by zsh, to the path of a program
		plain := w != "" && !isExpanded && !strings.ContainsFunc(w, func(r rune) bool {
			return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune("-_./:=@,+%", r)
		})
		out[i] = w
		if !plain {
			out[i] = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
		}
	}
	return strings.Join(out, " ")
}
