package secretenv

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// MaxVariable is the length of the longest NAME=VALUE that Linux passes to a process, with pages of 4 KiB.
const MaxVariable = 128<<10 - 1

// Environment returns the variables of entries as NAME=VALUE. secrets has the values of the container's secrets, by
// ID. Each value loses one trailing newline. An error names the secret, and has no part of its value.
//
// A bare name is skipped. Only versions that ignored the label have stored one, and left its value in the spec.
func Environment(entries []Entry, c *api.ContainerSpec, secrets map[string][]byte) ([]string, error) {
	var env []string
	for _, e := range entries {
		if e.Target == "" {
			continue
		}
		ref := e.Secret(c)
		if ref == nil {
			return nil, model.Invalidf("variable %s: the service has no secret with the file name %s: add it, or change label %s",
				e.Name, e.Target, Label)
		}
		variable := e.Name + "=" + strings.TrimSuffix(string(secrets[ref.GetSecretId()]), "\n")
		if why := unusable(variable); why != "" {
			return nil, model.Invalidf("secret %s cannot be the variable %s, because %s: change its value, or let the program read its file",
				ref.GetSecretName(), e.Name, why)
		}
		env = append(env, variable)
	}
	return env, nil
}

// unusable returns why a process cannot get a variable, or "".
func unusable(variable string) string {
	switch {
	case strings.Contains(variable, "\x00"):
		return "it has a NUL byte"
	case !utf8.ValidString(variable): // the OCI specification is JSON, which would replace those bytes
		return "it is not UTF-8 text"
	case len(variable) > MaxVariable:
		return fmt.Sprintf("a process accepts at most %d bytes for a name and its value", MaxVariable)
	}
	return ""
}
