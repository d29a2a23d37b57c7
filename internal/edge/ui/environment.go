package ui

import (
	"context"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// planEnvironment shows the environment variables of a service with their values, and changes them.
func planEnvironment(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	s, p, err := c.serviceOf(ctx, form, "Environment of")
	if err != nil {
		return nil, err
	}
	container := s.Spec.TaskTemplate.ContainerSpec
	if container == nil {
		return p, model.Errorf(model.Invalid, "%s runs no containers", s.Spec.Name)
	}
	stack := s.Spec.Labels[stackname.Label]
	info, err := c.connection(ctx, stack)
	if err != nil {
		return p, err
	}
	if info != nil {
		p.Notes = []cell{{
			text(capitalized(gitsource.Follows(info.GetSource())) + ", so the next push undoes this edit. To keep a change, select "),
			link("Variables on the stack's page", address("stack", "name", stack)), text(", or edit the compose file."),
		}}
	}
	if !form.Has("base") {
		form.Set("base", formatVariables(container.Env))
		form.Set("variables", form.Get("base"))
	}
	text := typed(form, "variables")
	p.Fields = []field{{Name: "variables", Label: "Variables, one NAME=VALUE per line", Type: "textarea", Value: text}}
	base, err := parseVariables(typed(form, "base"))
	if err != nil {
		return p, err
	}
	edited, err := parseVariables(text)
	if err != nil {
		return p, err
	}
	var flags []string
	container.Env, flags = editVariables(container.Env, base, edited)
	if len(flags) == 0 {
		return p, nil
	}
	p.Command = "docker service update " + strings.Join(flags, " ") + " " + s.Spec.Name
	return c.planUpdate(ctx, form, s, p, "")
}

// editVariables applies the changes from base to edited to the current variables, which another client may have changed.
// It also returns the equivalent flags of `docker service update`.
func editVariables(current, base, edited []string) (result, flags []string) {
	sameName := func(a string) func(string) bool {
		return func(b string) bool { return variableName(a) == variableName(b) }
	}
	result = slices.Clone(current)
	for _, variable := range base {
		if !slices.ContainsFunc(edited, sameName(variable)) {
			result = slices.DeleteFunc(result, sameName(variable))
			flags = append(flags, "--env-rm", printable.Command(variableName(variable)))
		}
	}
	for _, variable := range edited {
		if !slices.Contains(base, variable) {
			result = append(slices.DeleteFunc(result, sameName(variable)), variable)
			flags = append(flags, "--env-add", printable.Command(variable))
		}
	}
	if slices.IsSorted(current) { // as after a deployment, so that the next one finds no difference in the order
		slices.Sort(result)
	}
	return result, flags
}

func variableName(variable string) string {
	name, _, _ := strings.Cut(variable, "=")
	return name
}

// formatVariables writes one variable per line. It quotes the values that parseVariables would otherwise misread.
func formatVariables(variables []string) string {
	var out strings.Builder
	for _, variable := range variables {
		name, value, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(value, `"`) || strings.ContainsFunc(value, func(r rune) bool { return !strconv.IsPrint(r) }) {
			variable = name + "=" + strconv.Quote(value)
		}
		out.WriteString(variable + "\n")
	}
	return out.String()
}

// parseVariables reads one variable per line. A value is literal, unless it begins with a double quote.
func parseVariables(text string) (variables []string, err error) {
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimLeft(line, " \t")
		if line == "" {
			continue
		}
		name, value, _ := strings.Cut(line, "=")
		if name == "" || strings.HasSuffix(name, " ") {
			return nil, model.Invalidf("line %d is not of the form NAME=VALUE", i+1)
		}
		if strings.HasPrefix(value, `"`) {
			value, err = strconv.Unquote(strings.TrimSpace(value))
			if err != nil {
				return nil, model.Invalidf(`line %d: end the value with a quote, and write \" and \\ for quotes and backslashes in it`, i+1)
			}
			line = name + "=" + value
		}
		variables = append(variables, line)
	}
	return variables, nil
}
