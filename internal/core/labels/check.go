package labels

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/spelling"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/task/secretenv"
)

const prefix = "skep."

// BadValue is a known label with an invalid value.
type BadValue struct {
	Key string
	// Text names the label and its valid values, but not the object.
	Text string
}

// BadValues returns the labels of an object that have invalid values, sorted by key. For a stored service, pass
// Service and the annotations of its spec.
func BadValues(on Object, a *api.Annotations) []BadValue { return new(Checker).BadValues(on, a) }

// Checker finds the bad values of many objects, and checks each distinct value once. The zero value is ready to use.
type Checker struct {
	declared []Label
	// byKey are the results of findIn: the zero value for an unknown key.
	byKey   map[string]Label
	results map[checked]error
}

type checked struct{ key, value, stack string }

// BadValues is like the function BadValues.
func (c *Checker) BadValues(on Object, a *api.Annotations) []BadValue {
	var out []BadValue
	for _, key := range ownKeys(a.GetLabels()) {
		l := c.declaration(key)
		if l.check == nil || !slices.Contains(l.On, on) {
			continue
		}
		input := checked{key, a.GetLabels()[key], stackname.OfService(a)}
		err, done := c.results[input]
		if !done {
			err = l.check(key, input.value, input.stack)
			c.results[input] = err
		}
		if err != nil {
			out = append(out, BadValue{key, err.Error()})
		}
	}
	return out
}

// declaration returns that of a label, or the zero value if it has none.
func (c *Checker) declaration(key string) Label {
	if c.declared == nil {
		c.declared, c.byKey, c.results = All(), map[string]Label{}, map[checked]error{}
	}
	if _, done := c.byKey[key]; !done {
		c.byKey[key], _ = findIn(c.declared, key)
	}
	return c.byKey[key]
}

// NewBadValues returns the bad values that a change introduces. old is nil for a new object.
func NewBadValues(on Object, old, updated *api.Annotations) []BadValue {
	stored := BadValues(on, old)
	return slices.DeleteFunc(BadValues(on, updated), func(b BadValue) bool {
		return slices.Contains(stored, b) && old.GetLabels()[b.Key] == updated.GetLabels()[b.Key]
	})
}

// ServiceWarnings describes the labels of a service, its containers and its volumes that do not do what they appear to.
func ServiceWarnings(spec *api.ServiceSpec) []string {
	a := spec.GetAnnotations()
	found := slices.Concat(ignoredOfService(spec), secretenv.Problems(spec))
	for _, b := range BadValues(Service, a) {
		found = append(found, b.Text)
	}
	return about(Service, a, found)
}

// NewlyIgnored describes the unknown and misplaced labels that a change adds to a service, its containers and its
// volumes. old is nil for a new service.
func NewlyIgnored(old, spec *api.ServiceSpec) []string {
	stored := ignoredOfService(old)
	added := slices.DeleteFunc(ignoredOfService(spec), func(text string) bool { return slices.Contains(stored, text) })
	return about(Service, spec.GetAnnotations(), added)
}

func ignoredOfService(spec *api.ServiceSpec) []string {
	return slices.Concat(ignored(Service, spec.GetAnnotations().GetLabels()), ignored(Container, spec.GetTask().GetContainer().GetLabels()),
		volumeWarnings(spec))
}

// IgnoredOfNetwork describes the labels of a network that have no effect.
func IgnoredOfNetwork(a *api.Annotations) []string {
	return about(Network, a, ignored(Network, a.GetLabels()))
}

// about prefixes each text with the object's kind and name.
func about(on Object, a *api.Annotations, texts []string) []string {
	var out []string
	for _, text := range texts {
		out = append(out, fmt.Sprintf("%s %s: %s", on, a.GetName(), text))
	}
	return out
}

// ignored describes the labels that are unknown, or that belong on another kind of object.
func ignored(on Object, labels map[string]string) []string {
	const move = "on the service (--label, in compose files deploy.labels)"
	var out []string
	for _, key := range ownKeys(labels) {
		switch l, known := find(key); {
		case !known:
			text := fmt.Sprintf("label %s is unknown and has no effect", key)
			if near := nearest(key); near == "" {
				text += ": see docs/reference/labels.md for all labels"
			} else if meant, _ := find(near); on == Container && slices.Contains(meant.On, Service) {
				text += fmt.Sprintf(": did you mean %s, %s?", near, move)
			} else {
				text += fmt.Sprintf(": did you mean %s?", near)
			}
			out = append(out, text)
		case slices.Contains(l.On, on):
		case l.Values == "":
			out = append(out, fmt.Sprintf("label %s is set by Skep itself and has no effect here: remove it", key))
		case on == Volume && slices.Contains(l.On, Service):
			out = append(out, fmt.Sprintf("label %s has no effect on a volume: put it %s", key, move))
		case on == Container && slices.Contains(l.On, Service):
			out = append(out, fmt.Sprintf("label %s is on its containers, where it has no effect: put it %s", key, move))
		default:
			out = append(out, fmt.Sprintf("label %s has no effect on a %s: put it on the %s", key, on, l.On[0]))
		}
	}
	return out
}

// ownKeys returns the keys that begin with "skep." in upper or lower case, sorted.
func ownKeys(labels map[string]string) []string {
	var out []string
	for key := range labels {
		if len(key) >= len(prefix) && strings.EqualFold(key[:len(prefix)], prefix) {
			out = append(out, key)
		}
	}
	slices.Sort(out)
	return out
}

// find returns the declaration of a label.
func find(key string) (Label, bool) { return findIn(All(), key) }

func findIn(declared []Label, key string) (Label, bool) {
	for _, l := range declared {
		if l.Key == key || strings.HasSuffix(l.Key, ".") && strings.HasPrefix(key, l.Key) {
			return l, true
		}
	}
	return Label{}, false
}

// nearest returns the user-settable label spelled most like key, which must come from ownKeys, or "" if none is close.
func nearest(key string) string {
	var names []string
	for _, l := range All() {
		if l.Values != "" {
			names = append(names, strings.TrimPrefix(l.Key, prefix))
		}
	}
	if name := spelling.Nearest(strings.ToLower(key[len(prefix):]), names); name != "" {
		return prefix + name
	}
	return ""
}
