package ui

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// This file stores the .env that was dropped with a compose file as the variables of its stack.

// dotEnvFile is the path of that file among the uploads, and storeEnvField the checkbox that stores it.
const dotEnvFile, storeEnvField = ".env", "storeenv"

// dotEnv is what a deployment does with a dropped .env. With the zero value, there is none.
type dotEnv struct {
	lines []planfmt.Line
	// req stores it, and is nil if the user has not asked for that. The other fields are then unset too.
	req *skepv1.SetVariablesRequest
	// stored are the variables of the stack after that request, and changes is set if it changes a value.
	stored  compose.Stored
	changes bool
}

// planDotEnv adds the checkbox that stores a dropped .env to a plan, if the user may do that.
func (c *caller) planDotEnv(ctx context.Context, p *plan, form url.Values, stack string, uploads map[string][]byte) (dotEnv, error) {
	data, isDropped := uploads[dotEnvFile]
	if !isDropped {
		return dotEnv{}, nil
	}
	store := field{
		Name: storeEnvField, Label: "Store .env as the variables of " + stack + ", so that later deployments have them", Type: "checkbox",
		Value: form.Get(storeEnvField),
	}
	mayStore := c.needs(variablesRoute) == ""
	if mayStore {
		p.Choices = append(p.Choices, store)
	}
	if !mayStore || !store.checked() {
		return dotEnv{lines: []planfmt.Line{{Text: ".env is not stored, so only this deployment has its variables"}}}, nil
	}
	all, err := deploy.StoredVariables(ctx, c.skep, stack)
	if err != nil {
		return dotEnv{}, err
	}
	values, err := c.dotEnvValues(ctx, stack, data, all[stack].Values)
	if err != nil {
		return dotEnv{}, model.Wrap(model.Invalid, err, "store .env")
	}
	return storing(stack, values, all[stack])
}

// storing returns what stores some values beside the variables that a stack has.
func storing(stack string, values map[string]string, before compose.Stored) (dotEnv, error) {
	req := &skepv1.SetVariablesRequest{Stack: stack, Set: values}
	// Only the role of the author matters to a deployment.
	after, resp, err := variables.Change(&skepv1.StackVariables{Values: before.Values, Authors: before.Authors}, req,
		&variables.Author{Admin: before.ForAdmin}, variables.Usage{})
	if err != nil {
		return dotEnv{}, model.Wrap(model.Invalid, err, "store .env")
	}
	e := dotEnv{req: req, stored: before, changes: resp.GetChanged() || len(resp.GetAdopted()) > 0}
	e.stored.Values, e.stored.Authors = after.GetValues(), after.GetAuthors()
	for _, name := range slices.Sorted(maps.Keys(values)) {
		switch was, isStored := before.Values[name]; {
		case !isStored:
			e.lines = append(e.lines, planfmt.Line{Text: "store variable " + name})
		case was != values[name]:
			e.lines = append(e.lines, planfmt.Line{Text: "replace the stored value of " + name})
		case slices.Contains(resp.GetAdopted(), name):
			e.lines = append(e.lines, planfmt.Line{Text: "confirm the stored value of " + name + " as an admin"})
		}
	}
	if len(e.lines) == 0 {
		e.lines = []planfmt.Line{{Text: "the variables of .env are stored already"}}
	}
	return e, nil
}

// dotEnvValues returns the variables that `skep env set --env-file` stores from a file. It refuses those that refer to
// other stored variables: they would lose that part, or pass an operator's value off as an admin's.
func (c *caller) dotEnvValues(ctx context.Context, stack string, data []byte, stored map[string]string) (map[string]string, error) {
	values, err := c.readEnvFile(ctx, stack, data, nil)
	if err != nil {
		return nil, err
	}
	if len(values) == 0 {
		return nil, model.Invalidf("it has no variable to store: clear the checkbox")
	}
	others := maps.Clone(stored)
	maps.DeleteFunc(others, func(name, _ string) bool { _, isSet := values[name]; return isSet })
	if len(others) == 0 || !bytes.ContainsRune(data, '$') {
		return values, nil
	}
	resolved, err := c.readEnvFile(ctx, stack, data, others)
	if err != nil {
		return nil, err
	}
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(values)), func(name string) bool { return resolved[name] == values[name] })
	if len(names) > 0 {
		return nil, model.Invalidf("it refers to other stored variables in %s: write their values there, or clear the checkbox",
			phrase.Few(names))
	}
	return values, nil
}

// readEnvFile parses a file in the format of .env, whose values may refer to some variables. It does so as the env file
// of a service, because only the sandbox for compose files limits what expanding those references may cost.
func (c *caller) readEnvFile(ctx context.Context, stack string, data []byte, known map[string]string) (map[string]string, error) {
	const path = "dropped.env" // under the name .env, the service would get the known variables too
	loaded, err := c.parseCompose(ctx, fmt.Sprintf("services: {env: {image: env, env_file: %s}}\n", path), stack, compose.Attachments{
		Files: map[string][]byte{path: data}, Variables: map[string]compose.Stored{stack: {Values: known}},
	})
	if err != nil {
		return nil, err
	}
	values := map[string]string{}
	for _, variable := range loaded.Services[0].Spec.TaskTemplate.ContainerSpec.Env {
		name, value, hasValue := strings.Cut(variable, "=")
		if hasValue && !strings.HasPrefix(name, "COMPOSE_") { // those work only in the file
			values[name] = strings.ReplaceAll(value, `{{"{{"}}`, "{{") // as it is escaped in a spec
		}
	}
	return values, nil
}

// storeFirst completes the plan of a deployment with what it does with the file.
func (c *caller) storeFirst(p *plan, e dotEnv) {
	p.Lines = append(p.Lines, e.lines...)
	submit := p.Apply
	if e.req == nil || submit == nil {
		return
	}
	p.Seen += fmt.Sprint(" ", slices.Sorted(maps.Keys(e.req.GetSet())))
	p.Command = "skep env set " + e.req.GetStack() + " --env-file .env\n" + p.Command
	p.Apply = func(ctx context.Context) (string, error) {
		if _, err := c.skep.SetVariables(ctx, e.req); err != nil {
			return "", fmt.Errorf("store .env: %w", err)
		}
		text, err := submit(ctx)
		if err != nil {
			return "", fmt.Errorf("the variables of .env are stored, but the deployment has failed: %w", err)
		}
		return text, nil
	}
}
