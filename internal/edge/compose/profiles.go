package compose

import (
	"cmp"
	"fmt"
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
		name = strings.TrimSpace(name)
		if name != "" {
			list = append(list, name)
		}
	}
	if len(list) == 0 {
		return []string{""} // as with Compose: a service may list the empty profile to be on by default
	}
	return list
}

// needsProfile reports whether a service that lists these profiles is inactive by default.
func needsProfile(listed []string) bool { return len(listed) > 0 && !slices.Contains(listed, "") }

// profilesOf returns the sorted profiles that some services list.
func profilesOf(services types.Services) (names []string) {
	for _, c := range services {
		names = append(names, c.Profiles...)
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == "" })
}

// enableServices adds profiles to the active ones until the wanted services of a model and the dependencies of all active
// services are active. For each, it chooses the profile that enables the fewest services that are not wanted.
func enableServices(active, wanted []string, services any, needs dependencies) []string {
	if len(wanted) == 0 || slices.Contains(active, "*") {
		return active
	}
	listed, unwanted := map[string][]string{}, map[string]int{}
	for key, service := range fieldsOf(services) {
		for _, item := range itemsOf(fieldsOf(service)["profiles"]) {
			profile := fmt.Sprint(item)
			listed[key] = append(listed[key], profile)
			if !slices.Contains(wanted, key) {
				unwanted[profile]++
			}
		}
	}
	isActive := func(key string) bool {
		return len(listed[key]) == 0 || slices.ContainsFunc(listed[key], func(profile string) bool { return slices.Contains(active, profile) })
	}
	for {
		required := slices.Clone(wanted)
		for key, on := range needs {
			for other, dependency := range on {
				if isActive(key) && dependency.Required {
					required = append(required, other)
				}
			}
		}
		required = slices.DeleteFunc(required, isActive)
		if len(required) == 0 {
			return active
		}
		best := slices.MinFunc(listed[slices.Min(required)], func(a, b string) int { return cmp.Compare(unwanted[a], unwanted[b]) })
		active = append(slices.Clip(active), best)
	}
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
