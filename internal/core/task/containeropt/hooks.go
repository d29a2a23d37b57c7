package containeropt

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
)

// Hook is a command that runs in a container after it starts or before it is stopped. In labels it is encoded as JSON
// with the keys of Compose files.
type Hook struct {
	Command []string `json:"command"`
	// User and WorkingDir default to those of the container's main process.
	User       string `json:"user,omitempty"`
	WorkingDir string `json:"working_dir,omitempty"`
	// Environment is added to the container's, each KEY=value.
	Environment []string `json:"environment,omitempty"`
	Privileged  bool     `json:"privileged,omitempty"`
}

// Flags of the options that hold hooks.
const (
	postStart = "post-start"
	preStop   = "pre-stop"
)

// HoldsHooks reports whether a label may have passwords in its value, because it holds commands.
func HoldsHooks(label string) bool {
	return label == OptionLabel(postStart) || label == OptionLabel(preStop) || label == OptionLabel(readyOption) ||
		slices.Contains([]string{
			volumespec.BackupDumpLabel, volumespec.BackupBeforeLabel, volumespec.BackupAfterLabel, volumespec.BackupTestLabel,
		}, label)
}

// HookList encodes hooks as an option value.
func HookList(hooks []Hook) string {
	b, err := json.Marshal(hooks)
	if err != nil { // marshaling strings cannot fail
		panic(err)
	}
	return string(b)
}

// ReadHooks reads the output of HookList, or a single shell command.
func ReadHooks(value string) (list []Hook, err error) {
	err = hooks(&list)(value)
	return list, err
}

// hooks returns a parser for the output of HookList, or for a single shell command.
func hooks(to *[]Hook) func(string) error {
	return func(value string) error {
		value = strings.TrimSpace(value)
		rest, list := strings.CutPrefix(value, "[")
		if !list || !strings.HasPrefix(strings.TrimSpace(rest), "{") { // a command may begin with [ as well
			if value == "" {
				return model.Errorf(model.Invalid, "it has no command")
			}
			*to = []Hook{{Command: []string{"/bin/sh", "-c", value}}}
			return nil
		}
		var read []Hook
		d := json.NewDecoder(bytes.NewReader([]byte(value)))
		d.DisallowUnknownFields()
		err := d.Decode(&read)
		if err == nil {
			if _, more := d.Token(); !errors.Is(more, io.EOF) {
				err = errors.New("unexpected data after the list")
			}
		}
		if err != nil {
			return model.Errorf(model.Invalid,
				`must be a shell command, or a list such as [{"command": ["warm-up", "now"], "user": "root"}] in JSON: %s`,
				describeJSONError(err))
		}
		for _, h := range read {
			if len(h.Command) == 0 || h.Command[0] == "" {
				return model.Errorf(model.Invalid, "one of its hooks has no command")
			}
			for _, v := range h.Environment {
				if strings.HasPrefix(v, "=") || v == "" {
					return model.Errorf(model.Invalid, "a variable in the environment of a hook has no name")
				}
			}
		}
		*to = read
		return nil
	}
}

// describeJSONError returns the text of a decoder's error without the names of Go.
func describeJSONError(err error) string {
	if e, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && e.Field != "" {
		field := strings.TrimLeft(e.Field, "0123456789.") // the position in the list
		if field != "" {
			return "cannot unmarshal " + e.Value + " into " + field + " of type " + e.Type.String()
		}
	}
	return strings.NewReplacer("json: ", "", "Go value of type ", "").Replace(err.Error())
}
