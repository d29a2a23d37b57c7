package secretenv

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
)

// secretsDir is where a container sees the secrets whose targets are relative.
const secretsDir = "/run/secrets"

// Secret returns the container's secret that has the entry's target, or nil. As in a secret's reference, a relative
// target starts at /run/secrets.
func (e Entry) Secret(c *api.ContainerSpec) *api.SecretReference {
	for _, r := range c.GetSecrets() {
		if e.Target != "" && r.GetFile() != nil && absolute(r.GetFile().GetName()) == absolute(e.Target) {
			return r
		}
	}
	return nil
}

func absolute(target string) string {
	if path.IsAbs(target) {
		return path.Clean(target)
	}
	return path.Join(secretsDir, target)
}

// Problems describes the entries of a service's label that do not agree with its secrets or its environment. It
// returns nil if the label is missing or unreadable.
func Problems(spec *api.ServiceSpec) []string {
	value, ok := spec.GetAnnotations().GetLabels()[Label]
	if !ok {
		return nil
	}
	entries, _ := Parse(value) // reported as a bad value of the label
	c := spec.GetTask().GetContainer()
	var found []string
	for _, e := range entries {
		inEnvironment := slices.ContainsFunc(c.GetEnv(), func(v string) bool { return v == e.Name || strings.HasPrefix(v, e.Name+"=") })
		switch {
		case e.Target == "":
			found = append(found, fmt.Sprintf("label %s names no secret for variable %s: deploy with `skep deploy`, which moves "+
				"the value into a secret, or give the service a secret and write %[2]s=TARGET with its file name", Label, e.Name))
		case e.Secret(c) == nil:
			found = append(found, fmt.Sprintf("label %s takes variable %s from %s, which is not the file name of one of its secrets: "+
				"add that secret, or remove the entry", Label, e.Name, e.Target))
		case inEnvironment:
			found = append(found, fmt.Sprintf("variable %s is both in its environment and in label %s: remove one of them", e.Name, Label))
		}
	}
	return found
}
