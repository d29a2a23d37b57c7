package compose

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/core/warning"
)

// This file finds the values of secret variables in the settings that are not redacted for viewers, and in images.

// exposure is one setting of a stack that does not stay confidential.
type exposure struct {
	// where names it, and safeWay says how to do without the value of a variable.
	where, safeWay string
	value          any
}

const (
	useBuildSecret = "pass it with build.secrets"
	useOtherValue  = "remove it there, or choose a value that need not be secret"
)

// exposuresOf returns the settings of a service that package redact keeps, and its build arguments, each once.
func exposuresOf(s *Service) []exposure {
	rest, container := s.Spec, *s.Spec.TaskTemplate.ContainerSpec
	labels, mounts := maps.Clone(rest.Labels), slices.Clone(container.Mounts)
	maps.DeleteFunc(labels, func(key, _ string) bool { return containeropt.HoldsHooks(key) })
	for i, m := range mounts {
		if m.VolumeOptions != nil {
			mounts[i].VolumeOptions = new(*m.VolumeOptions)
			mounts[i].VolumeOptions.DriverConfig = nil
		}
	}
	of := " of service " + s.Spec.Name
	list := []exposure{{"a label" + of, useOtherValue, []any{labels, container.Labels}}, {"a volume" + of, useOtherValue, mounts}}
	if s.Build != nil {
		list = append(list, exposure{"a build argument" + of, useBuildSecret, s.Build.Args})
	}
	container.Args, container.Command, container.Healthcheck, container.Labels, container.Mounts, container.Env = nil, nil, nil, nil, nil, nil
	rest.Labels, rest.TaskTemplate.LogDriver, rest.TaskTemplate.ContainerSpec = nil, nil, &container
	return append(list, exposure{"a setting" + of, useOtherValue, rest})
}

// sharedExposures returns the settings of the objects that a stack creates beside its services.
func (s *Stack) sharedExposures() (list []exposure) {
	for _, c := range s.Configs {
		list = append(list, exposure{"a label of config " + c.Spec.Name, useOtherValue, c.Spec.Labels})
	}
	for _, n := range s.Networks {
		list = append(list, exposure{"network " + n.Spec.Name, useOtherValue, n.Spec})
	}
	for _, v := range s.Volumes {
		list = append(list, exposure{"volume " + v.Name, useOtherValue, []any{v.Name, v.Labels}})
	}
	return list
}

// secretVariables returns the values that variables give to the secrets of a stack, with the name of a variable for each.
func (e *environments) secretVariables(stack *Stack) map[string]string {
	names := map[string]string{}
	add := func(name string, data []byte) {
		for i, text := range secretspec.Texts(data) {
			if i > 0 { // the password in a URL, which usually has its own variable
				name = cmp.Or(names[text], e.variableWith(text), name)
			}
			if e.isTelling(text) {
				names[text] = name
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(e.project.Secrets)) {
		if secret := e.project.Secrets[key]; secret.Environment != "" {
			add(secret.Environment, []byte(e.project.Environment[secret.Environment]))
		}
	}
	for _, secret := range stack.Secrets {
		if name := secret.Spec.Labels[secretspec.VariableLabel]; name != "" {
			add(name, secret.Spec.Data)
		}
	}
	return names
}

// variableWith returns the name of a variable of the project that has a value, or "".
func (e *environments) variableWith(value string) string {
	for _, name := range slices.Sorted(maps.Keys(e.project.Environment)) {
		if e.project.Environment[name] == value {
			return name
		}
	}
	return ""
}

// isTelling reports whether a text that contains the value of a secret is likely to have got it from its variable.
func (e *environments) isTelling(value string) bool {
	for name, stored := range e.stored.Values {
		if stored == value && value != "" && e.trace.uses.hasOutsideValues(name) {
			return true
		}
	}
	isWritten := strings.Contains(e.project.Name, value) ||
		slices.ContainsFunc(e.texts, func(text string) bool { return strings.Contains(text, value) })
	return len(value) >= secretspec.MinCompared && (!secretspec.IsWord(value) || !isWritten)
}

// warnOfExposedSecrets adds a warning for each setting that has the value of a secret variable.
func (e *environments) warnOfExposedSecrets(stack *Stack) {
	names := e.secretVariables(stack)
	if len(names) == 0 {
		return
	}
	for i := range stack.Services {
		service := &stack.Services[i]
		exposures := exposuresOf(service)
		if i == 0 {
			exposures = append(exposures, stack.sharedExposures()...)
		}
		for _, x := range exposures {
			for _, value := range slices.Sorted(maps.Keys(names)) {
				if !hasText(x.value, value) {
					continue
				}
				w := warning.Warning{Code: warning.VariableExposed, Text: fmt.Sprintf("%s has the value of the secret variable %s, "+
					"which is not confidential there: %s. If it has been deployed, also choose a new value", x.where, names[value], x.safeWay)}
				service.Warnings = append(service.Warnings, warning.Warning{Code: w.Code, Text: w.String()})
			}
		}
	}
}

// hasText reports whether any string in a value contains a text. The names of fields do not count.
func hasText(value any, text string) bool {
	var tree any
	if data, err := json.Marshal(value); err != nil || json.Unmarshal(data, &tree) != nil {
		return false // the API takes the same values as JSON
	}
	var search func(node any) bool
	search = func(node any) bool {
		switch node := node.(type) {
		case string:
			return strings.Contains(node, text)
		case []any:
			return slices.ContainsFunc(node, search)
		case map[string]any:
			return slices.ContainsFunc(slices.Collect(maps.Values(node)), search)
		}
		return false
	}
	return search(tree)
}
