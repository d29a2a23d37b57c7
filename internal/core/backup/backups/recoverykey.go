package backups

import "strings"

const (
	keyPrefix = "AGE-SECRET-KEY-1"
	keyLength = 74
)

// KeyFault says what is wrong with a text that is no valid recovery key, without quoting it. It completes a sentence
// whose subject is the text.
func KeyFault(text string) string {
	var lines []string
	for line := range strings.Lines(strings.ToUpper(text)) {
		line = strings.TrimSpace(line)
		if line != "" && !strings.HasPrefix(line, "#") {
			lines = append(lines, line)
		}
	}
	key := strings.Join(lines, "")
	hasWrongPrefix := len(key) == keyLength && (strings.HasPrefix(key, "AGE-") || strings.Contains(key, "-KEY-1"))
	if len(lines) == 1 && (strings.HasPrefix(key, keyPrefix) || hasWrongPrefix) {
		return "has a typing error: a character is wrong, missing or extra. Compare it with the original"
	}
	return "is not a recovery key, which is one line that begins with " + keyPrefix
}
