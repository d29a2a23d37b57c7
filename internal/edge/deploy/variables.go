package deploy

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// StoredVariables returns the variables that the swarm stores, by stack: for one, or for all if stack is "". A user who
// may not read them cannot deploy either.
func StoredVariables(ctx context.Context, api *skepclient.Client, stack string) (map[string]compose.Stored, error) {
	list, err := api.ListVariablesForDeployment(ctx, stack)
	if err != nil && !HasStatus(err, http.StatusForbidden) {
		return nil, fmt.Errorf("read the stored variables: %w", err)
	}
	stored := map[string]compose.Stored{}
	for _, v := range list.GetStacks() {
		stored[v.GetStack()] = compose.Stored{
			Values: v.GetValues(), Previous: variables.PreviousValues(v), Authors: v.GetAuthors(), ForAdmin: list.GetAdmin(),
			Services: map[string]compose.DeployedService{},
		}
	}
	for _, s := range list.GetServices() {
		if of, isListed := stored[s.GetStack()]; isListed {
			of.Services[s.GetName()] = compose.DeployedService{Env: types.NewMapping(s.GetEnv()), IsOld: predatesStoredEnvFiles(s)}
		}
	}
	return stored, nil
}

// predatesStoredEnvFiles reports whether a service was created before Skep 1.1. Until 1.3, the stored variables did not
// reach such a service through env_file.
func predatesStoredEnvFiles(s *skepv1.ServiceEnvironment) bool {
	const levelOfVersion11 = 21
	return s.GetCreatedLevel() < levelOfVersion11
}

// warnOfOverrides names the variables in which a service still runs with the value of its env file, and is about to get
// the stored one. That needs consent, since the stored value may be a password that the service's data does not have.
func (p *Deployment) warnOfOverrides(ctx context.Context, s compose.Service) error {
	before := p.ready[s.Key].before
	if before == nil || before.Spec.TaskTemplate.ContainerSpec == nil {
		return nil
	}
	running := types.NewMapping(before.Spec.TaskTemplate.ContainerSpec.Env)
	var names []string
	for _, override := range s.Overrides {
		value, isPlain := running[override.Name]
		isReplaced := isPlain && value == override.FileValue
		if !isPlain && override.FileSecret != nil {
			var err error
			isReplaced, err = p.replacesSecret(ctx, *override.FileSecret)
			if err != nil {
				return fmt.Errorf("compare the variable %s of service %s: %w", override.Name, s.Spec.Name, err)
			}
		}
		if isReplaced {
			names = append(names, override.Name)
		}
	}
	if len(names) > 0 {
		p.warn(warning.VariableReplaced, fmt.Sprintf("warning: service %s runs with the value of its env file for %s, and the stored "+
			"variables replace that: compare them with `skep env ls %s --values`", s.Spec.Name, strings.Join(names, ", "), p.stack.Name))
	}
	return nil
}

// warnOfConflicts warns if --env-file does not reach a service, which gets the values of .env. A value that is new to the
// service needs consent, because a staging copy would otherwise run with the keys of production.
func (p *Deployment) warnOfConflicts(s compose.Service) {
	before := p.ready[s.Key].before
	isCreated := before == nil && p.o.Adopt == nil
	warn := func(names []string, needsConsent bool, what string) {
		p.warnOf(warning.Warning{
			Code: warning.VariableConflict, Protected: needsConsent,
			Text: fmt.Sprintf("warning: service %s has env_file: .env, which --env-file does not replace, so it gets %s for %s: "+
				"store the right values with `skep env set %s --env-file FILE`", s.Spec.Name, what, strings.Join(names, ", "), p.stack.Name),
		})
	}
	isChanged := func(name string) bool {
		return before != nil && variableOf(before.Spec, name) != variableOf(s.Spec, name)
	}
	if len(s.Conflicts) > 0 {
		warn(s.Conflicts, isCreated || slices.ContainsFunc(s.Conflicts, isChanged), "another value")
	}
	if len(s.Inherited) > 0 && isCreated {
		warn(s.Inherited, true, "the value of .env")
	}
}

// variableOf returns the value of a variable in the environment of a service, or "".
func variableOf(spec swarm.ServiceSpec, name string) string {
	if spec.TaskTemplate.ContainerSpec == nil {
		return ""
	}
	return types.NewMapping(spec.TaskTemplate.ContainerSpec.Env)[name]
}

// replacesSecret reports whether the swarm has a secret with this value, and the deployment gives it another one.
func (p *Deployment) replacesSecret(ctx context.Context, old swarm.SecretSpec) (bool, error) {
	i := slices.IndexFunc(p.stack.Secrets, func(s compose.Secret) bool { return s.Spec.Name == old.Name && !s.External })
	if i >= 0 {
		isUnchanged, err := p.hasSecrets(ctx, []swarm.SecretSpec{p.stack.Secrets[i].Spec})
		if err != nil || isUnchanged {
			return false, err
		}
	}
	return p.hasSecrets(ctx, []swarm.SecretSpec{old})
}
