package compose

import (
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/warning"
)

// This file keeps the stored values of secrets from the services that do not ask for them by name.

// secrecy says how much of a secret a stored variable is. It is zero for most.
type secrecy int

const (
	// partOfSecret may be the password in a URL, but also its host name.
	partOfSecret secrecy = iota + 1
	wholeSecret
)

// secrecies returns the stored variables that feed a secret, a build secret or a secret variable, also in a profile that
// is not active.
func (e *environments) secrecies() map[string]secrecy {
	found := map[string]secrecy{}
	add := func(at place, value string) {
		for _, name := range e.trace.uses[at] {
			found[name] = max(found[name], partOfSecret)
			if e.stored.Values[name] == value {
				found[name] = wholeSecret
			}
		}
	}
	for key, secret := range e.project.Secrets {
		found[secret.Environment] = wholeSecret
		add(place{"secrets", key, chosenValue}, secret.Content)
	}
	for key, one := range e.services {
		for _, name := range one.secret {
			if value := one.values[name]; value != nil {
				add(variablePlace(key, name), *value)
			}
		}
	}
	for key, c := range e.project.DisabledServices {
		entries, _ := secretEntries(c) // reported once the profile is active
		for _, entry := range entries {
			if value := c.Environment[entry.Name]; value != nil {
				add(variablePlace(key, entry.Name), *value)
			} else if entry.Target == "" { // from its env files
				found[entry.Name] = wholeSecret
			}
		}
	}
	return found
}

// secretValues returns the values of the secrets that variables fill, wherever those come from.
func (e *environments) secretValues() (list []string) {
	for _, secret := range e.project.Secrets {
		list = append(list, secret.Content)
	}
	for _, one := range e.services {
		for _, name := range one.secret {
			if value := one.values[name]; value != nil {
				list = append(list, *value)
			}
		}
	}
	return slices.DeleteFunc(list, func(value string) bool { return len(value) < secretspec.MinCompared })
}

func hasAny(value string, secrets []string) bool {
	return slices.ContainsFunc(secrets, func(secret string) bool { return strings.Contains(value, secret) })
}

// withholdSecrets removes the variables of env files that contain the stored value of a secret, or a part of one. It also
// finds the stored variables that are plain.
func (e *environments) withholdSecrets() {
	secrecies, secrets := e.secrecies(), e.secretValues()
	e.plain = map[string]bool{}
	for name, value := range e.stored.Values {
		isPublic := secrecies[name] == 0 || secrecies[name] == partOfSecret && e.trace.uses.hasOutsideValues(name)
		isURLPassword := slices.ContainsFunc(secrets, func(secret string) bool {
			return slices.Contains(secretspec.Texts([]byte(secret)), value)
		})
		e.plain[name] = isPublic && !isURLPassword && !hasAny(value, secrets)
	}
	for key, one := range e.services {
		var withheld []string
		for _, name := range slices.Sorted(maps.Keys(one.values)) {
			value, at := one.values[name], variablePlace(key, name)
			_, isDeclared := one.declared[name]
			isRevealed := func(stored string) bool {
				return secrecies[stored] != 0 && e.stored.Values[stored] != "" && strings.Contains(*value, e.stored.Values[stored])
			}
			if value == nil || isDeclared || slices.Contains(one.secret, name) || !slices.ContainsFunc(e.trace.uses[at], isRevealed) {
				continue
			}
			withheld = append(withheld, name)
			delete(one.values, name)
			delete(e.trace.uses, at)
		}
		if len(withheld) > 0 {
			one.warn(warning.VariableWithheld, "service %s does not get %s from its env file, because a secret has that value: "+
				"if the service needs it, name it below environment", one.name, phrase.First(maxListed, withheld))
		}
	}
}
