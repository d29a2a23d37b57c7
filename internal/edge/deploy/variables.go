package deploy

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/secretenv"
	"github.com/skep-dev/skep/internal/core/variables"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// StoredVariables returns the variables that the swarm stores, by stack: for one, or for all if stack is "". A user
// who may not read them cannot deploy either.
func StoredVariables(ctx context.Context, api *skepclient.Client, stack string) (map[string]compose.Stored, error) {
	list, err := api.ListVariablesForDeployment(ctx, stack)
	if err != nil && !HasStatus(err, http.StatusForbidden) {
		return nil, fmt.Errorf("read the stored variables: %w", err)
	}
	stored := map[string]compose.Stored{}
	for _, v := range list.GetStacks() {
		stored[v.GetStack()] = compose.Stored{
			Values: v.GetValues(), Previous: variables.PreviousValues(v), Authors: v.GetAuthors(), ForAdmin: list.GetAdmin(),
			Services: map[string]compose.DeployedService{}, HasOldManager: feature.Level(list.GetLevel()) < feature.LevelSafeguards,
		}
	}
	for _, s := range list.GetServices() {
		if of, isListed := stored[s.GetStack()]; isListed {
			of.Services[s.GetName()] = compose.DeployedService{
				Env: types.NewMapping(s.GetEnv()), IsOld: feature.Level(s.GetCreatedLevel()) < feature.LevelSafeguards,
			}
		}
	}
	return stored, nil
}

// warnOfVariables reports what the files say about the variables of the services, and compares those with the
// deployed ones.
func (p *Deployment) warnOfVariables() {
	for _, s := range p.stack.Services {
		for _, w := range s.Warnings {
			p.warn(w.Code, w.Text)
		}
		before := p.ready[s.Key].before
		if before == nil || before.Spec.TaskTemplate.ContainerSpec == nil {
			continue
		}
		entries, _ := secretenv.Parse(s.Spec.Labels[secretenv.Label]) // nil without the label
		plain := types.NewMappingWithEquals(s.Spec.TaskTemplate.ContainerSpec.Env)
		var moved, lost []string
		for _, variable := range before.Spec.TaskTemplate.ContainerSpec.Env {
			name, value, _ := strings.Cut(variable, "=")
			_, isPlain := plain[name]
			switch isSecret := slices.ContainsFunc(entries, func(e secretenv.Entry) bool { return e.Name == name }); {
			case isPlain || value == "":
			case isSecret:
				moved = append(moved, name)
			case s.LacksDotEnv:
				lost = append(lost, name)
			}
		}
		had, _ := secretenv.Parse(before.Spec.Labels[secretenv.Label])
		for _, e := range had {
			switch value := plain[e.Name]; {
			case value == nil:
			case *value != "":
				p.warn(warning.VariableExposed, fmt.Sprintf("warning: service %s no longer lists %s in the label %s, so viewers can read "+
					"its value", s.Spec.Name, e.Name, secretenv.Label))
			default:
				p.warn(warning.VariableDefault, fmt.Sprintf("note: service %s gets an empty %s in place of its secret: to keep a value, "+
					"run `skep env set %s NAME=VALUE` for the variable that fills it", s.Spec.Name, e.Name, p.stack.Name))
			}
		}
		if len(moved) > 0 {
			p.warn(warning.VariableExposed, fmt.Sprintf("warning: service %s gets %s as a secret now, but viewers can still read the plain "+
				"value in its earlier revisions: change that password", s.Spec.Name, strings.Join(moved, ", ")))
		}
		if len(lost) > 0 {
			p.warn(warning.VariableDefault, fmt.Sprintf("note: service %s loses %s, and its env file .env is missing: to keep a variable "+
				"of that file, run `skep env set %s NAME=VALUE`", s.Spec.Name, strings.Join(lost, ", "), p.stack.Name))
		}
	}
}
