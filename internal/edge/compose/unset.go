package compose

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
)

// This file finds the variables that give each service its settings, and those that would if they were set.

// Unset is a variable without a value, to which a service refers.
type Unset struct {
	Variable string
	// Setting is the path below the service, such as "ports" or "environment.PASSWORD".
	Setting string
}

// unsetMark precedes the name of a variable without a value, in a trace that follows all variables.
const unsetMark = "-"

// noteVariables sets Given and Unset in the services of a stack.
func (e *environments) noteVariables(stack *Stack) {
	defer e.heard.mute()()
	t := &trace{looked: map[string]bool{}, followsAll: true}
	all, _ := t.files(e.texts, e.dir, e.project.Environment) // the loader has accepted the files
	services := map[string]*Service{}
	for i := range stack.Services {
		services[stack.Services[i].Key] = &stack.Services[i]
	}
	for _, at := range slices.SortedFunc(maps.Keys(all), func(a, b place) int { return cmp.Compare(a.setting, b.setting) }) {
		for _, key := range e.servicesAt(at) {
			if service := services[key]; service != nil {
				service.addVariables(at.setting, all[at], e.stored.Values)
			}
		}
	}
	for key, service := range services {
		service.Given = slices.Compact(slices.Sorted(slices.Values(append(service.Given, e.fromDotEnv(key)...))))
	}
}

// servicesAt returns the keys of the services whose settings depend on a place.
func (e *environments) servicesAt(at place) (keys []string) {
	if at.section == "services" {
		return []string{at.key}
	}
	if at.section != "configs" || at.setting != "content" {
		return nil
	}
	for key, c := range e.project.Services {
		if slices.ContainsFunc(c.Configs, func(r types.ServiceConfigObjConfig) bool { return r.Source == at.key }) {
			keys = append(keys, key)
		}
	}
	return keys
}

// addVariables adds the variables of a setting. One that a user has stored without a value is meant to be empty.
func (s *Service) addVariables(setting string, names []string, stored map[string]string) {
	for _, marked := range names {
		name, isUnset := strings.CutPrefix(marked, unsetMark)
		value, isStored := stored[name]
		switch {
		case !isUnset:
			s.Given = append(s.Given, name)
		case !isStored || value != "":
			s.Unset = append(s.Unset, Unset{Variable: name, Setting: setting})
		}
	}
}

// fromDotEnv returns the variables that a service gets because the project's .env is one of its env files.
func (e *environments) fromDotEnv(key string) (names []string) {
	one := e.services[key]
	if !slices.ContainsFunc(e.project.Services[key].EnvFiles, e.isDotEnv) {
		return nil
	}
	for name := range one.values {
		_, isDeclared := one.declared[name]
		if !isDeclared && (e.dotEnv[name] != "" || e.stored.Values[name] != "") {
			names = append(names, name)
		}
	}
	return names
}

// markIfUnset returns the name of a variable, after unsetMark if it has no value.
func markIfUnset(name string, env types.Mapping) string {
	if env[name] == "" { // as for a secret that a CI system lacks
		return unsetMark + name
	}
	return name
}

// withoutDefaults removes the variables whose values give a template the same text as their defaults would.
func withoutDefaults(names []string, source, text string, env types.Mapping) []string {
	return slices.DeleteFunc(names, func(name string) bool {
		if strings.HasPrefix(name, unsetMark) {
			return false
		}
		without, err := template.Substitute(source, func(other string) (string, bool) {
			if other == name {
				return "", false
			}
			return env.Resolve(other)
		})
		return err == nil && without == text
	})
}
