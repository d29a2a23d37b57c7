package compose

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/moby/moby/api/types/volume"
)

// buildSecrets reads the secrets of a build, or says why one has no value.
func buildSecrets(p *types.Project, b *types.BuildConfig) (values map[string][]byte, fault string) {
	values = map[string][]byte{}
	for _, ref := range b.Secrets {
		at, declared := "secrets."+ref.Source, types.FileObjectConfig(p.Secrets[ref.Source])
		variable, isSet := p.Environment[declared.Environment]
		value := []byte(cmp.Or(declared.Content, variable)) // unlike a swarm, a build accepts an empty value
		switch {
		case bool(declared.External) || declared.Driver != "":
			return nil, at + ": a build cannot read a secret of the swarm: give it the key file or environment"
		case declared.File != "":
			var err error
			value, err = os.ReadFile(declared.File)
			if err != nil {
				return nil, fmt.Sprintf("%s.file: %v: add the file, or use the key environment with a variable of `skep env`", at, err)
			}
		case len(value) == 0 && !isSet:
			return nil, fmt.Sprintf("%s.environment: variable %s is not set: set it, or store it with `skep env set %s %[2]s=VALUE`",
				at, declared.Environment, p.Name)
		}
		values[cmp.Or(ref.Target, ref.Source)] = value
	}
	return values, ""
}

func buildSecretRefs(c types.ServiceConfig) []types.ServiceSecretConfig {
	if c.Build == nil {
		return nil
	}
	return c.Build.Secrets
}

// swarmSecrets returns the sorted keys of the secrets that the swarm stores: all but those that only builds use.
func (s *Stack) swarmSecrets(p *types.Project) []string {
	inBuilds, inSwarm := map[string]bool{}, map[string]bool{}
	for _, c := range p.Services {
		for _, ref := range buildSecretRefs(c) {
			inBuilds[p.Secrets[ref.Source].Name] = true
		}
		for _, ref := range c.Secrets {
			inSwarm[p.Secrets[ref.Source].Name] = true
		}
	}
	for _, v := range s.Volumes {
		for _, ref := range cmp.Or(v.ClusterVolumeSpec, new(volume.ClusterVolumeSpec)).Secrets { // nil after an error
			inSwarm[ref.Secret] = true
		}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(p.Secrets)), func(key string) bool {
		return inBuilds[p.Secrets[key].Name] && !inSwarm[p.Secrets[key].Name]
	})
}
