package reason

import (
	"errors"
	"strings"

	"github.com/skep-dev/skep/api"
)

// WithOutput returns an error that continues a text with the output of a container, which may be empty.
func WithOutput(text, output string) error {
	if output != "" {
		output = ": " + output
	}
	return Wrap(errors.New(text+output), Reason{Output: output})
}

// WithoutOutput returns a text up to the output that is stored beside it. A container's output may be private, and
// differs between failures that have one cause.
func WithoutOutput(text, output string) string {
	if before, _, found := strings.Cut(text, output); found && output != "" {
		return before
	}
	return withoutLegacyOutput(text)
}

// ErrorWithoutOutput returns the error of a task status, which may be nil, up to the output of its container.
func ErrorWithoutOutput(s *api.TaskStatus) string {
	return WithoutOutput(s.GetErr(), OfStatus(s).Output)
}
