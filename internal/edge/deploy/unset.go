package deploy

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/task/secretenv"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file keeps a deployment without some variables, as from a checkout without .env, from resetting running services.

// warnOfUnset names the unset variables that have given a running service its value. It shows no value, since that may be
// a password.
func (p *Deployment) warnOfUnset(ctx context.Context) error {
	for _, s := range p.stack.Services {
		ready := p.ready[s.Key]
		if ready.before != nil && ready.before.Spec.TaskTemplate.ContainerSpec == nil {
			continue
		}
		var lost []string
		for _, unset := range slices.Concat(s.Unset, missingFromDotEnv(s, ready)) {
			loses, err := p.losesValue(ctx, ready, unset)
			if err != nil {
				return fmt.Errorf("compare the variable %s of service %s: %w", unset.Variable, s.Spec.Name, err)
			}
			if loses && !slices.Contains(lost, unset.Variable) {
				lost = append(lost, unset.Variable)
			}
		}
		if len(lost) > 0 {
			p.warn(warning.VariableDefault, fmt.Sprintf("warning: service %s would lose the values that its stack has from variables which are "+
				"not set here: %s. Set them, pass --env-file, or store them for every checkout with `skep env set %s %s=VALUE`",
				s.Spec.Name, strings.Join(lost, ", "), p.stack.Name, strings.Join(lost, "=VALUE ")))
		}
	}
	return nil
}

// missingFromDotEnv returns the variables that a service no longer gets, if they may have come from a .env that
// is missing or empty.
func missingFromDotEnv(s compose.Service, ready *readyService) (list []compose.Unset) {
	if !s.LacksDotEnv || ready.before == nil {
		return nil
	}
	wanted := types.NewMappingWithEquals(ready.spec.TaskTemplate.ContainerSpec.Env)
	for _, entry := range ready.before.Spec.TaskTemplate.ContainerSpec.Env {
		name, _, _ := strings.Cut(entry, "=")
		if _, isKept := wanted[name]; !isKept && !hasSecretVariable(ready.spec, name) {
			list = append(list, compose.Unset{Variable: name, Setting: "environment." + name})
		}
	}
	return list
}

// losesValue reports whether a running service has a setting from a variable that is now unset.
func (p *Deployment) losesValue(ctx context.Context, ready *readyService, unset compose.Unset) (bool, error) {
	if ready.before == nil {
		return p.wasGivenToStack(ctx, unset.Variable)
	}
	isComparable, differs, err := p.compareSetting(ctx, ready, unset.Setting)
	if err != nil || isComparable && !differs {
		return false, err
	}
	use, err := p.variableUse(ctx)
	if err != nil || slices.Contains(use.GetRemoved(), unset.Variable) {
		return false, err
	}
	given, isRecorded := use.GetGiven()[ready.spec.Name]
	name := strings.TrimPrefix(unset.Setting, "environment.")
	endsSecret := hasSecretVariable(ready.before.Spec, name) && !hasSecretVariable(ready.spec, name) // which outlasts its variable
	if !isRecorded || endsSecret {
		return differs, nil
	}
	return slices.Contains(given.GetNames(), unset.Variable), nil
}

// wasGivenToStack reports whether any service has got a variable's value, which a new or renamed one would then lack.
func (p *Deployment) wasGivenToStack(ctx context.Context, variable string) (bool, error) {
	use, err := p.variableUse(ctx)
	if err != nil || slices.Contains(use.GetRemoved(), variable) {
		return false, err
	}
	for _, given := range use.GetGiven() {
		if slices.Contains(given.GetNames(), variable) {
			return true, nil
		}
	}
	return false, nil
}

func (p *Deployment) variableUse(ctx context.Context) (*skepv1.VariableUse, error) {
	return lookup(p, objectKey{kind: "variable use"}, func() (*skepv1.VariableUse, error) {
		list, err := p.skep.ListVariablesForDeployment(ctx, p.stack.Name)
		return list.GetUse(), err
	})
}

// compareSetting reports whether a running service has a value for a setting that the deployment does not give it.
func (p *Deployment) compareSetting(ctx context.Context, ready *readyService, setting string) (isComparable, differs bool, _ error) {
	name, isVariable := strings.CutPrefix(setting, "environment.")
	if isVariable && hasSecretVariable(ready.before.Spec, name) {
		differs, err := p.replacesSecretVariable(ctx, ready.spec, name)
		return true, differs, err
	}
	running, isComparable := settingValues(ready.before.Spec, setting)
	wanted, _ := settingValues(ready.spec, setting)
	isLost := func(value string) bool { return value != "" && !slices.Contains(wanted, value) }
	return isComparable, slices.ContainsFunc(running, isLost), nil
}

func hasSecretVariable(spec swarm.ServiceSpec, name string) bool {
	entries, _ := secretenv.Parse(spec.Labels[secretenv.Label]) // nil without the label
	return slices.ContainsFunc(entries, func(e secretenv.Entry) bool { return e.Name == name })
}

// replacesSecretVariable reports whether a spec gives a secret variable another value, or none.
func (p *Deployment) replacesSecretVariable(ctx context.Context, spec swarm.ServiceSpec, name string) (bool, error) {
	if !hasSecretVariable(spec, name) {
		return true, nil
	}
	for _, secret := range p.stack.Secrets {
		refers := func(r *swarm.SecretReference) bool { return r.SecretName == secret.Spec.Name }
		if secret.Spec.Labels[secretspec.VariableLabel] == name && slices.ContainsFunc(spec.TaskTemplate.ContainerSpec.Secrets, refers) {
			isSame, err := p.hasSecrets(ctx, []swarm.SecretSpec{secret.Spec})
			return !isSame, err
		}
	}
	return false, nil // the swarm keeps its value
}

// settingValues returns what a spec has for a setting of the files, if it can tell.
func settingValues(spec swarm.ServiceSpec, setting string) (values []string, isComparable bool) {
	c := spec.TaskTemplate.ContainerSpec
	key, rest, _ := strings.Cut(setting, ".")
	switch {
	case key == "environment":
		return []string{types.NewMapping(c.Env)[rest]}, true
	case key == "image":
		return []string{spec.Labels[compose.LabelImage]}, true
	case key == "labels":
		return labelValues(c.Labels, rest), true
	case strings.HasPrefix(setting, "deploy.labels"):
		return labelValues(spec.Labels, strings.TrimPrefix(rest[len("labels"):], ".")), true
	case setting == "deploy.replicas" && spec.Mode.Replicated != nil && spec.Mode.Replicated.Replicas != nil:
		return []string{fmt.Sprint(*spec.Mode.Replicated.Replicas)}, true
	case key == "volumes":
		for _, m := range c.Mounts {
			values = append(values, m.Source+":"+m.Target)
		}
		return values, true
	case key == "ports" && spec.EndpointSpec != nil:
		for _, port := range spec.EndpointSpec.Ports {
			values = append(values, fmt.Sprint(port.PublishedPort, port.TargetPort))
		}
		return append(values, spec.Labels[netspec.PublishAddressLabel]), true
	case key == "healthcheck" && c.Healthcheck != nil:
		text, _ := json.Marshal(c.Healthcheck) // all of its types can be encoded
		return []string{string(text)}, true
	}
	values, isComparable = map[string][]string{
		"entrypoint": c.Command, "command": c.Args, "user": {c.User}, "hostname": {c.Hostname}, "working_dir": {c.Dir},
	}[setting]
	return values, isComparable
}

// labelValues returns the value of one label, or all labels if key is "", as for a list in the files.
func labelValues(labels map[string]string, key string) (values []string) {
	if key != "" {
		return []string{labels[key]}
	}
	for key, value := range labels {
		values = append(values, key+"="+value)
	}
	return values
}
