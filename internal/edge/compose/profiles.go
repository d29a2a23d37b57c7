package compose

import (
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/types"
)

// activeProfiles returns the profiles enabled by --profile, or else by COMPOSE_PROFILES.
func activeProfiles(o Options, values types.Mapping) []string {
	if len(o.Profiles) > 0 {
		return o.Profiles
	}
	var list []string
	for name := range strings.SplitSeq(values[consts.ComposeProfiles], ",") {
		if name = strings.TrimSpace(name); name != "" {
			list = append(list, name)
		}
	}
	if len(list) == 0 {
		return []string{""} // as with Compose: a service may list the empty profile to be on by default
	}
	return list
}

// skipInactive records the services of inactive profiles, and drops the secrets and configs that only they use:
// their files need not exist, and the swarm keeps its stored copies.
func (s *Stack) skipInactive(p *types.Project) {
	for _, key := range slices.Sorted(maps.Keys(p.DisabledServices)) {
		s.Inactive = append(s.Inactive, s.scoped(key))
	}
	secrets, configs := payloadsOf(p.Services)
	idleSecrets, idleConfigs := payloadsOf(p.DisabledServices)
	maps.DeleteFunc(p.Secrets, func(key string, _ types.SecretConfig) bool { return idleSecrets[key] && !secrets[key] })
	maps.DeleteFunc(p.Configs, func(key string, _ types.ConfigObjConfig) bool { return idleConfigs[key] && !configs[key] })
}

// payloadsOf returns the keys of the secrets and configs that services use.
func payloadsOf(services types.Services) (secrets, configs map[string]bool) {
	secrets, configs = map[string]bool{}, map[string]bool{}
	for _, c := range services {
		for _, r := range slices.Concat(c.Secrets, buildSecretRefs(c)) {
			secrets[r.Source] = true
		}
		for _, r := range c.Configs {
			configs[r.Source] = true
		}
	}
	return secrets, configs
}
