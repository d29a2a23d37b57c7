package compose

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"
)

// renamed returns a note if a stack's name differs from the name of its files or their directory because the loader
// dropped invalid characters. Two files could otherwise map to the same stack.
func renamed(name, dir string, files []types.ConfigFile, values types.Mapping) []finding {
	wanted := cmp.Or(declared(files, values), filepath.Base(dir))
	if strings.ToLower(wanted) == name {
		return nil
	}
	return []finding{{path: "name", said: fmt.Sprintf("the stack is called %q, not %q: names have only a-z, 0-9, _ and -", name, wanted)}}
}

// declared returns the last name that compose files give their stack.
func declared(files []types.ConfigFile, values types.Mapping) string {
	var file struct{ Name string }
	for _, f := range files {
		for d := yaml.NewDecoder(bytes.NewReader(f.Content)); d.Decode(&file) == nil; {
			// The last document wins, as in the loader.
		}
	}
	name, err := template.Substitute(file.Name, values.Resolve)
	if err != nil { // the loader has reported it
		return file.Name
	}
	return name
}

// scoped returns the swarm name of the service or network with the given key.
func (s *Stack) scoped(key string) string { return ServiceName(s.Name, key) }

// ServiceName returns the name in the swarm of the service with a key.
func ServiceName(stack, key string) string { return stack + "_" + withoutDots(key) }

// withoutDots converts a Compose name to a swarm name: service and network names cannot contain dots.
func withoutDots(name string) string { return strings.ReplaceAll(name, ".", "-") }

// noteRenamed adds notes about names that contained dots, and rejects names that now collide.
func (s *Stack) noteRenamed(p *types.Project) error {
	services, networks := map[string]string{}, map[string]string{}
	for key := range p.AllServices() {
		services[key] = s.Name + "_" + key
	}
	for key, n := range p.Networks {
		if !n.External {
			networks[key] = n.Name
		}
	}
	for i, names := range []map[string]string{services, networks} {
		taken, kind := map[string]string{}, [...]string{"services", "networks"}[i]
		for _, key := range slices.Sorted(maps.Keys(names)) {
			name := withoutDots(names[key])
			if other, twice := taken[name]; twice && names[other] != names[key] {
				return fmt.Errorf("%s.%s: it and %s would both be called %s, as names in a swarm have no dots: rename one", kind, key, other, name)
			}
			taken[name] = key
			if name != names[key] {
				s.Notes = append(s.Notes, fmt.Sprintf("%s.%s: it is called %s, as names in a swarm have no dots", kind, key, name))
			}
		}
	}
	return nil
}
