// Package composegen writes the compose file of a running stack, and applies the edits of that file to the stack's specs.
//
// A compose file cannot express every spec, so Merge changes only the settings that were edited and keeps all others.
// The package is stateless and does no I/O: the caller reads the specs, and loads the files with package compose.
package composegen

import (
	"cmp"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// Stack is the current state of a stack.
type Stack struct {
	Name string
	// Services refer to their networks by name.
	Services []swarm.ServiceSpec
}

const header = `# Generated from the running services. Their networks, secrets and configs exist, so they are external.
# The swarm does not store depends_on: add it if services must be updated in order.
`

// Text returns the compose file of the stack. It has the values of environment variables, but not of secrets or configs.
func (s Stack) Text() (string, error) {
	f := &file{stack: s.Name, prefix: s.LoadName() + "_"}
	var services mapping
	byName := func(a, b swarm.ServiceSpec) int { return cmp.Compare(a.Name, b.Name) }
	for _, spec := range slices.SortedFunc(slices.Values(s.Services), byName) {
		if key, ok := s.key(spec); ok {
			services.put(key, f.service(key, spec))
		}
	}
	var top mapping
	top.put("services", services)
	top.set("networks", f.networks)
	top.set("volumes", f.volumes)
	top.set("secrets", f.secrets)
	top.set("configs", f.configs)
	text, err := encode(top)
	if err != nil {
		return "", fmt.Errorf("write the compose file of stack %s: %w", s.Name, err)
	}
	return header + text, nil
}

// key returns the key of a service in the file. ok is false if no file can define the service: it runs no containers, or
// its name does not begin with the stack's.
func (s Stack) key(spec swarm.ServiceSpec) (key string, ok bool) {
	key, ok = strings.CutPrefix(spec.Name, s.Name+"_")
	return key, ok && key != "" && spec.TaskTemplate.ContainerSpec != nil
}

// file collects the top-level declarations that the services of a stack refer to.
type file struct {
	stack string
	// prefix is what the loader puts before the key of a declaration without a name.
	prefix                              string
	networks, volumes, secrets, configs mapping
}

// notInKeys matches the characters that the key of a declaration cannot have.
var notInKeys = regexp.MustCompile(`[^a-zA-Z0-9._-]+`)

// declare adds the declaration of a named object to a section, unless it is there, and returns its key.
func (f *file) declare(section *mapping, name string, settings mapping) string {
	short := notInKeys.ReplaceAllString(cmp.Or(strings.TrimPrefix(name, f.stack+"_"), name), "-")
	for n, key := 2, short; ; n, key = n+1, fmt.Sprintf("%s-%d", short, n) {
		declaration := settings
		if name != f.prefix+key || settings.index("external") >= 0 {
			declaration = append(mapping{{"name", name}}, settings...)
		}
		switch i := section.index(key); {
		case i < 0:
			section.put(key, declaration)
			return key
		case reflect.DeepEqual((*section)[i].value, declaration):
			return key
		}
	}
}

// external declares an object that exists, and returns its key.
func (f *file) external(section *mapping, name string) string {
	return f.declare(section, name, mapping{{"external", true}})
}
