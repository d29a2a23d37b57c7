package takeover

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
)

// secrets plans a manual step for each secret, because no API returns secret values.
func (m *Move) secrets() {
	for _, s := range m.from.secrets {
		step := Step{Kind: "secret", Name: s.Spec.Name, State: There}
		if m.to.secret(s.Spec.Name) == nil {
			step.State, step.Why, step.Command = Yours, "the API does not reveal its value", m.secretCommand(s)
			if id, _ := m.holder(s.Spec.Name); id == "" {
				step.Why += ", and no container on this host has it"
			}
		}
		m.add(step)
	}
}

// secretCommand returns the command with which the user sets the secret's value, from a local container that has
// it or from a file. Skep never puts the value into a file or a command line.
func (m *Move) secretCommand(s swarm.Secret) string {
	create := append(slices.Clone(m.to.Docker), "secret", "create")
	for _, k := range slices.Sorted(maps.Keys(s.Spec.Labels)) {
		create = append(create, "--label", k+"="+s.Spec.Labels[k])
	}
	if d := s.Spec.Driver; d != nil && d.Name != "" {
		create = append(create, "--driver", d.Name)
	}
	if t := s.Spec.Templating; t != nil && t.Name != "" {
		create = append(create, "--template-driver", t.Name)
	}
	create = append(create, s.Spec.Name)
	if id, file := m.holder(s.Spec.Name); id != "" {
		return shell(append(slices.Clone(m.from.Docker), "exec", id, "cat", file)) + " | " + shell(append(create, "-"))
	}
	return shell(create) + " FILE"
}

// holder returns a running container of the source that mounts a secret, and the secret's path in it.
func (m *Move) holder(secret string) (id, file string) {
	for _, s := range m.from.services {
		c := s.Spec.TaskTemplate.ContainerSpec
		if c == nil {
			continue
		}
		for _, r := range c.Secrets {
			if r.SecretName != secret || r.File == nil {
				continue
			}
			for _, o := range m.from.containers {
				if o.State == container.StateRunning && o.Labels[serviceLabel] == s.Spec.Name {
					file := r.File.Name
					if !path.IsAbs(file) {
						file = path.Join("/run/secrets", file)
					}
					return o.ID[:min(12, len(o.ID))], file
				}
			}
		}
	}
	return "", ""
}

// shell quotes a command for a shell.
func shell(words []string) string {
	out := make([]string, len(words))
	for i, w := range words {
		plain := w != "" && !strings.ContainsFunc(w, func(r rune) bool {
			return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune("-_./:=@,+%", r)
		})
		if out[i] = w; !plain {
			out[i] = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
		}
	}
	return strings.Join(out, " ")
}
