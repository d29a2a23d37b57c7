package compose

import (
	"cmp"
	"maps"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
)

// Attachments are what a compose file that is received over the network may refer to.
type Attachments struct {
	// Files were sent with it, by path relative to it.
	Files map[string][]byte
	// Variables are the stored variables that its sender may read, by stack.
	Variables map[string]map[string]string
}

// Stored is Options.Stored.
func (a Attachments) Stored(stack string) (map[string]string, error) { return a.Variables[stack], nil }

// withStored returns the location with the variables that the swarm stores for the stack of some files. They replace
// those of .env, and yield to the environment and to Options.EnvFiles.
func (l *location) withStored(o Options, dir string, files []types.ConfigFile) (*location, error) {
	name, err := l.givenName(o)
	if err != nil || o.Stored == nil {
		return l, nil //nolint:nilerr // Load reports an invalid name
	}
	stored, err := o.Stored(cmp.Or(name, derivedName(dir, files, l.Environment)))
	if err != nil || len(stored) == 0 {
		return l, err
	}
	if len(o.EnvFiles) > 0 {
		l.Environment.Merge(stored)
		return l, nil
	}
	o.Env = slices.Concat(pairs(stored), o.Env) // .env may refer to them
	merged, err := locate(o)
	if err != nil {
		return nil, err
	}
	replaced := slices.DeleteFunc(slices.Sorted(maps.Keys(stored)), func(key string) bool {
		local, isSet := l.Environment[key]
		return !isSet || local == merged.Environment[key]
	})
	if len(replaced) > 0 {
		merged.found = append(merged.found, finding{path: ".env", said: "the swarm stores other values for " + some(replaced) +
			", which are used: see `skep env ls`"})
	}
	return merged, nil
}

// ReadEnvFile adds the variables of a file in the format of .env to found. Its values may refer to the environment.
func ReadEnvFile(name string, data []byte, found, environment map[string]string) error {
	return variables(name, data, found, types.Mapping(environment).Resolve)
}
