package compose

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/task/secretenv"
)

// This file moves the variables that the label skep.secret.env lists into secrets.

// maxSecretName leaves room for the number of a version in the 64 characters that a secret's name may have.
const maxSecretName = 58

// plainSecretName matches the end of a name that is valid, and cannot be taken for that of a version.
var plainSecretName = regexp.MustCompile(`\.env\.[-\w]*[A-Za-z0-9]$`)

// secretEntries returns the entries of a service's label.
func secretEntries(c types.ServiceConfig) ([]secretenv.Entry, error) {
	if _, isMisplaced := c.Labels[secretenv.Label]; isMisplaced {
		return nil, fmt.Errorf("services.%s.labels: %s works only as a label of the service: move it below deploy.labels",
			c.Name, secretenv.Label)
	}
	if c.Deploy == nil || c.Deploy.Labels[secretenv.Label] == "" {
		return nil, nil
	}
	entries, err := secretenv.Parse(c.Deploy.Labels[secretenv.Label])
	if err != nil {
		return nil, fmt.Errorf("services.%s.deploy.labels: %s: %w", c.Name, secretenv.Label, err)
	}
	return entries, nil
}

// moveSecretVariables adds a secret to the stack for each bare name in the label of a service. It changes the service's
// environment and label, and returns the references to add.
func (s *Stack) moveSecretVariables(c *types.ServiceConfig) (refs []*swarm.SecretReference, err error) {
	listed, err := secretEntries(*c)
	if len(listed) == 0 {
		return nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(c.Deploy.Labels)) {
		if _, isVariable := c.Environment[key]; isVariable && c.Deploy.Labels[key] == "" { // as in {skep.secret.env: A, B}
			return nil, fmt.Errorf("services.%s.deploy.labels: %s is a label of its own, and would stay a plain variable: "+
				"put the list of %s in quotes", c.Name, key, secretenv.Label)
		}
	}
	c.Environment = maps.Clone(c.Environment)
	var entries []secretenv.Entry
	for _, entry := range listed {
		value := c.Environment[entry.Name]
		switch {
		case entry.Target != "":
		case value != nil && *value == "": // a secret cannot be empty
			continue
		default:
			delete(c.Environment, entry.Name)
			secret := s.variableSecret(c.Name, entry.Name, value, listed)
			s.Secrets, entry.Target = append(s.Secrets, secret), "env."+entry.Name
			refs = append(refs, &swarm.SecretReference{
				SecretName: secret.Spec.Name, File: &swarm.SecretReferenceFileTarget{Name: entry.Target, UID: "0", GID: "0", Mode: 0o400},
			})
		}
		entries = append(entries, entry)
	}
	deploy := *c.Deploy
	c.Deploy, deploy.Labels = &deploy, maps.Clone(deploy.Labels)
	deploy.Labels[secretenv.Label] = secretenv.Format(entries)
	if len(entries) == 0 {
		delete(deploy.Labels, secretenv.Label)
	}
	return refs, nil
}

// variableSecret returns the secret for a variable of a service. Without a value, the swarm must have the secret.
func (s *Stack) variableSecret(service, name string, value *string, listed []secretenv.Entry) (secret Secret) {
	secret.Spec.Name = s.variableSecretName(service, name, listed)
	if value == nil {
		secret.External = true
		secret.Absent = fmt.Sprintf("services.%s: the label %s lists %s, which has no value in its environment", service, secretenv.Label, name)
		return secret
	}
	secret.Spec.Labels, secret.Spec.Data = s.labels(map[string]string{secretspec.VariableLabel: name}), []byte(*value)
	if strings.HasSuffix(*value, "\n") { // the node removes one
		secret.Spec.Data = append(secret.Spec.Data, '\n')
	}
	return secret
}

// variableSecretName returns STACK_SERVICE.env.NAME, or its beginning and a hash if a secret cannot have that name.
func (s *Stack) variableSecretName(service, variable string, listed []secretenv.Entry) string {
	name := s.scoped(service) + ".env." + variable
	differsInCase := func(e secretenv.Entry) bool { return e.Name != variable && strings.EqualFold(e.Name, variable) }
	isAmbiguous := variable != strings.ToUpper(variable) && slices.ContainsFunc(listed, differsInCase) // names of secrets ignore case
	if len(name) <= maxSecretName && plainSecretName.MatchString(name) && !isAmbiguous {
		return name
	}
	sum := sha256.Sum256([]byte(name))
	suffix := "-" + hex.EncodeToString(sum[:4])
	return name[:min(len(name), max(len(s.Name)+1, maxSecretName-len(suffix)))] + suffix
}
