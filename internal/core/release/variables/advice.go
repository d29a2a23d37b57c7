package variables

import (
	"regexp"
	"strings"

	"github.com/skep-dev/skep/internal/core/store"
)

// This file keeps advised commands usable. Viewers read the status of a commit, so stored messages have a placeholder
// for a plain value in advice, which is filled in for each user who may read the variables.

var (
	command     = regexp.MustCompile("(?m)([`(]|^\\s*)(skep|docker) [^`)\\n]*")
	placeholder = regexp.MustCompile(`<value of (\w+)>`)
	// inertWord matches a value that neither a shell nor a command takes for more than a name. A wildcard host is always
	// quoted in advice.
	inertWord = regexp.MustCompile(`^(\*\.)?[\w./][\w./:@+=,-]*$`)
)

// advised returns the variables whose plain values are in the commands of a message.
func (m Mask) advised(message string) map[string]bool {
	names := map[string]bool{}
	for _, text := range command.FindAllString(message, -1) {
		for i := range text {
			if p, _ := m.match(text[:i], text[i:]); p.IsPlain {
				names[p.Name] = true
			}
		}
	}
	return names
}

// Reveal puts the current values of a stack's variables into the advice of messages that a Mask has replaced them in.
// It is only for users who may read the variables.
func Reveal(s *store.Snapshot, stack string, messages ...*string) {
	for _, message := range messages {
		if !strings.Contains(*message, "<value of ") {
			continue
		}
		values := Records().Get(s, stack).GetValues()
		*message = placeholder.ReplaceAllStringFunc(*message, func(found string) string {
			// An operator may have changed the value since, and an admin pastes the command.
			if value := values[placeholder.FindStringSubmatch(found)[1]]; inertWord.MatchString(value) {
				return value
			}
			return found
		})
	}
}
