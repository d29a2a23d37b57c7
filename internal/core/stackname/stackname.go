// Package stackname defines which stack an object belongs to. It keeps no state.
//
// Rules and permissions go by the object's name, which begins with the stack's name and an underscore. They ignore
// case, as the store does. A name can fit several stacks: shop_eu_web fits shop and shop_eu. A rule applies to every
// name that fits its stack ([Contains]). Ownership, which user scopes, limits and registry credentials need, goes to
// the longest stack that is known ([Owner]).
//
// Lists, logs and history group objects as `docker stack` does, by a label ([FromLabel]). The creator of an object
// chooses that label, so it must never grant anything.
package stackname

import (
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
)

// Label is the label in which `docker stack deploy` names the stack of an object.
const Label = "com.docker.stack.namespace"

var form = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9_.-]*[A-Za-z0-9])?$`)

// Valid reports whether a text can be the name of a stack.
func Valid(stack string) bool { return form.MatchString(stack) }

// Key returns the form in which names of stacks are compared.
func Key(stack string) string { return strings.ToLower(stack) }

// Keys returns the keys of stacks, sorted and without duplicates.
func Keys(stacks []string) []string {
	keys := make([]string, len(stacks))
	for i, stack := range stacks {
		keys[i] = Key(stack)
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// Same reports whether two names mean the same stack.
func Same(a, b string) bool { return Key(a) == Key(b) }

// Contains reports whether the name of an object fits a stack.
func Contains(stack, name string) bool {
	rest, ok := strings.CutPrefix(Key(name), Key(stack))
	return ok && stack != "" && len(rest) > 1 && rest[0] == '_'
}

// Candidates returns the keys of all stacks that contain a name, shortest first: shop and shop_eu for shop_eu_web.
func Candidates(name string) []string {
	name = Key(name)
	var keys []string
	for i := 1; i < len(name)-1; i++ {
		if name[i] == '_' {
			keys = append(keys, name[:i])
		}
	}
	return keys
}

// Shortest returns the first of the Candidates, or "". It groups objects where the known stacks are not at hand.
func Shortest(name string) string {
	if keys := Candidates(name); len(keys) > 0 {
		return keys[0]
	}
	return ""
}

// Owner returns the key of the longest of stacks that contains a name, or "" if none does.
func Owner(name string, stacks []string) string { return longest(name, "_", listed(stacks)) }

// OwnerAmongKeys is Owner for a result of [Keys], which may be long.
func OwnerAmongKeys(name string, keys []string) string {
	return longest(name, "_", func(key string) bool {
		_, found := slices.BinarySearch(keys, key)
		return found
	})
}

// ImageOwner is Owner for an image that was built or loaded. Compose calls its builds shop-web or shop_web, and users
// often choose shop/web, so all three belong to shop. A registry in the name is ignored.
func ImageOwner(image string, stacks []string) string {
	if first, rest, ok := strings.Cut(image, "/"); ok && (strings.ContainsAny(first, ".:") || first == "localhost") {
		image = strings.TrimPrefix(rest, "library/")
	}
	return longest(image, "_-/", listed(stacks))
}

// FromLabel returns the stack that an object's label names, or "" if it has none.
func FromLabel(a *api.Annotations) string { return a.GetLabels()[Label] }

// OfService returns the stack that a service's label names if the service's name fits that stack, and otherwise "".
func OfService(a *api.Annotations) string {
	if stack := FromLabel(a); Contains(stack, a.GetName()) {
		return stack
	}
	return ""
}

func listed(stacks []string) func(key string) bool {
	return func(key string) bool {
		return slices.ContainsFunc(stacks, func(stack string) bool { return Key(stack) == key })
	}
}

// longest returns the longest known key that name continues with one of the separators and at least one more character.
func longest(name, separators string, known func(key string) bool) string {
	name = Key(name)
	for end := len(name) - 2; end > 0; end-- {
		if strings.IndexByte(separators, name[end]) >= 0 && known(name[:end]) {
			return name[:end]
		}
	}
	return ""
}
