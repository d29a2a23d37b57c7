package compose

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
)

// buildSecrets reads the secrets of a build, or says why one has no value.
func buildSecrets(p *types.Project, b *types.BuildConfig) (values map[string][]byte, fault string) {
	values = map[string][]byte{}
	for _, ref := range b.Secrets {
		at, declared := "secrets."+ref.Source, types.FileObjectConfig(p.Secrets[ref.Source])
		value, err := data(at, declared)
		switch {
		case bool(declared.External) || declared.Driver != "":
			return nil, at + ": a build cannot read a secret of the swarm: give it the key file or environment"
		case errors.Is(err, errUnset):
			return nil, fmt.Sprintf("%v: set it, or store it with `skep env set %s %s=VALUE`", err, p.Name, declared.Environment)
		case err != nil:
			return nil, fmt.Sprintf("%v: add the file, or use the key environment with a variable of `skep env`", err)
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

// dropBuildSecrets keeps the secrets that only builds use from being stored in the swarm.
func (s *Stack) dropBuildSecrets(p *types.Project) {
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
		for _, ref := range v.ClusterVolumeSpec.Secrets {
			inSwarm[ref.Secret] = true
		}
	}
	s.Secrets = slices.DeleteFunc(s.Secrets, func(one Secret) bool { return inBuilds[one.Spec.Name] && !inSwarm[one.Spec.Name] })
}
