package deploy

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// noteDefaults names the variables whose defaults replace other values of running services, as when those came from a
// file .env that this deployment lacks. It shows no value, since that may be a password.
func (p *Deployment) noteDefaults() {
	for _, d := range p.stack.Defaults {
		s := p.ready[d.Service]
		if s == nil || s.before == nil || s.before.Spec.TaskTemplate.ContainerSpec == nil {
			continue
		}
		wanted := settingValues(s.spec, d.Setting)
		isLost := func(value string) bool { return value != "" && !slices.Contains(wanted, value) }
		if slices.ContainsFunc(settingValues(s.before.Spec, d.Setting), isLost) {
			p.warn(warning.VariableDefault, fmt.Sprintf("note: services.%s.%s: the variable %s falls back to its default, but service %s "+
				"has another value: to keep that, run `skep env set %s %[3]s=VALUE`", d.Service, d.Setting, d.Variable, s.spec.Name, p.stack.Name))
		}
	}
}

// settingValues returns what a spec has for a setting of compose.Default, or nil for a setting that is not compared.
func settingValues(spec swarm.ServiceSpec, setting string) (values []string) {
	c := spec.TaskTemplate.ContainerSpec
	switch key, rest, _ := strings.Cut(setting, "."); {
	case key == "environment":
		return slices.DeleteFunc(slices.Clone(c.Env), func(entry string) bool { return !strings.HasPrefix(entry, rest+"=") })
	case key == "labels":
		return []string{c.Labels[rest]}
	case strings.HasPrefix(setting, "deploy.labels."):
		return []string{spec.Labels[strings.TrimPrefix(rest, "labels.")]}
	case setting == "deploy.replicas" && spec.Mode.Replicated != nil && spec.Mode.Replicated.Replicas != nil:
		return []string{fmt.Sprint(*spec.Mode.Replicated.Replicas)}
	case key == "volumes":
		for _, m := range c.Mounts {
			values = append(values, m.Source+":"+m.Target)
		}
		return values
	case key == "ports" && spec.EndpointSpec != nil:
		for _, port := range spec.EndpointSpec.Ports {
			values = append(values, fmt.Sprint(port.PublishedPort, port.TargetPort))
		}
		return values
	}
	return map[string][]string{
		"image": {spec.Labels[compose.LabelImage]}, "entrypoint": c.Command, "command": c.Args, "user": {c.User},
		"hostname": {c.Hostname}, "working_dir": {c.Dir},
	}[setting]
}
