package compose

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// VariableUse is a place in the files that depends on a stored variable which no admin is known to have set.
type VariableUse struct {
	Variable string
	// Operator is the user who has set or removed it. It is "" if the swarm has recorded none.
	Operator  string
	IsRemoved bool
	// Place is its path, such as "services.web.logging.driver". Key is the service's key in that, such as "logging".
	Place, Key string
	// Selects is set if the value selects something beyond the stack, whatever the services may do, and describes that.
	Selects string
	// Objects are the services, networks, secrets and configs that the value changes.
	Objects []Object
}

// Object names a service, network, secret or config as the steps of a plan do.
type Object struct{ Kind, Name string }

// The values of VariableUse.Selects.
const (
	selectsPath     = "a path on this computer"
	selectsVariable = "a variable of this computer"
	selectsFiles    = "how the files are read"
	selectsObject   = "an object outside the stack"
)

// traceStored follows the stored variables through the compose files, but not yet through the env files of services.
// It also returns the project's variables with their tags.
func (s *source) traceStored(o Options, project *types.Project) (*trace, types.Mapping) {
	t := &trace{uses: usage{}, looked: map[string]bool{}}
	if len(s.stored.Values)+len(s.stored.Authors) == 0 {
		return t, project.Environment
	}
	defer s.heard.mute()()
	values := map[string]string{}
	for name := range s.stored.Authors {
		if _, isSet := s.stored.Values[name]; !isSet {
			t.removed, values[name] = append(t.removed, name), tagged(s.dotEnv[name], name)
		}
	}
	for name, value := range s.stored.Values {
		values[name] = tagged(value, name)
	}
	l, err := locate(o, values)
	env := project.Environment
	if err == nil {
		env = l.Environment.Merge(project.Environment) // the loader adds the project's name
		t.uses, err = t.files(s.texts, s.dir, env)
	}
	if err != nil { // the loader has read what the trace cannot, so any variable may be anywhere
		t.uses = usage{place{}: slices.Sorted(maps.Keys(values))}
	}
	for name, value := range env {
		if _, names := untagged(value); strings.HasPrefix(name, "COMPOSE_") {
			t.uses[place{section: name}] = names
		}
	}
	if given, _ := s.givenName(o); given != "" {
		delete(t.uses, place{section: "name"})
	}
	return t, env
}

// variableUses returns the uses that an admin's deployment must check.
func (s *Stack) variableUses(p *types.Project, o Options, stored Stored, all usage) (list []VariableUse) {
	for at, names := range all {
		for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
			author := stored.Authors[name]
			_, isSet := stored.Values[name]
			if !stored.ForAdmin || author.GetAdmin() || !isSet && author == nil {
				continue
			}
			use := VariableUse{
				Variable: name, IsRemoved: !isSet, Place: cmp.Or(at.String(), "the files"), Selects: s.selects(p, o, at), Objects: s.changedBy(p, at),
			}
			if at.section == "services" {
				use.Key, _, _ = strings.Cut(at.setting, ".")
			}
			if variables.IsOperator(author) {
				use.Operator = cmp.Or(author.GetUser(), "an operator")
			}
			list = append(list, use)
		}
	}
	slices.SortFunc(list, func(a, b VariableUse) int {
		return cmp.Or(cmp.Compare(a.Variable, b.Variable), cmp.Compare(a.Place, b.Place))
	})
	return list
}

// selects returns VariableUse.Selects for a place.
func (s *Stack) selects(p *types.Project, o Options, at place) string {
	isAtOrBelow := func(settings ...string) bool {
		return slices.ContainsFunc(settings, func(one string) bool { return at.setting == one || strings.HasPrefix(at.setting, one+".") })
	}
	switch at.section {
	case "services":
		isProjectFile := func(b Bind) bool {
			return b.Service == at.key && b.Relative && isAtOrBelow("volumes."+b.Target+"."+mountSource)
		}
		c := p.Services[at.key]
		buildsForeignImage := o.Build && c.Build != nil && stackname.ImageOwner(c.Image, []string{s.Name}) == ""
		switch {
		case isAtOrBelow("environment."+chosenName, "build.args."+chosenName):
			return selectsVariable
		case at.setting == "build", slices.ContainsFunc(s.Binds, isProjectFile),
			isAtOrBelow("env_file", "label_file", "extends", "build.context", "build.dockerfile", "build.additional_contexts", "build.ssh"):
			return selectsPath
		case isAtOrBelow("build.tags", "build.network", "build.cache_from"), at.setting == imageRepository && buildsForeignImage:
			return selectsObject
		}
	case "networks", "volumes", "secrets", "configs":
		switch {
		case at.setting == "file":
			return selectsPath
		case at.setting == "environment":
			return selectsVariable
		case isAtOrBelow("name", "external") && !stackname.Contains(s.Name, objectName(p, at)):
			return selectsObject
		case at.section == "secrets" && p.Secrets[at.key].Driver != "": // which selects the value by the name and labels
			return selectsObject
		}
	case "include":
		return selectsPath
	case "version":
	default:
		return selectsFiles
	}
	return ""
}

// objectName returns the name in the swarm of the network, volume, secret or config at a place.
func objectName(p *types.Project, at place) string {
	return map[string]string{
		"networks": p.Networks[at.key].Name, "volumes": p.Volumes[at.key].Name,
		"secrets": p.Secrets[at.key].Name, "configs": p.Configs[at.key].Name,
	}[at.section]
}

// changedBy returns VariableUse.Objects for a place.
func (s *Stack) changedBy(p *types.Project, at place) (list []Object) {
	for _, key := range slices.Sorted(maps.Keys(p.Services)) {
		if s.dependsOnPlace(p, p.Services[key], at) {
			list = append(list, Object{"service", s.scoped(key)})
		}
	}
	entries, _ := secretEntries(p.Services[at.key]) // the conversion has reported an error
	for _, entry := range entries {
		if entry.Target == "" && at == variablePlace(at.key, entry.Name) {
			list = append(list, Object{"secret", s.variableSecretName(at.key, entry.Name, entries)})
		}
	}
	if name := objectName(p, at); name != "" {
		list = append(list, Object{strings.TrimSuffix(at.section, "s"), name})
	}
	return list
}

// dependsOnPlace reports whether a setting changes a service, or something that the service uses.
func (s *Stack) dependsOnPlace(p *types.Project, c types.ServiceConfig, at place) bool {
	switch at.section {
	case "services":
		return c.Name == at.key || strings.HasPrefix(at.setting, "build") && s.sharesImage(c, p.Services[at.key])
	case "networks":
		_, isAttached := c.Networks[at.key]
		return isAttached
	case "volumes":
		return slices.ContainsFunc(c.Volumes, func(v types.ServiceVolumeConfig) bool { return v.Source == at.key })
	case "configs":
		return slices.ContainsFunc(c.Configs, func(r types.ServiceConfigObjConfig) bool { return r.Source == at.key })
	case "secrets":
		isSecret := func(r types.ServiceSecretConfig) bool { return r.Source == at.key }
		for _, builder := range p.Services {
			if slices.ContainsFunc(buildSecretRefs(builder), isSecret) && s.sharesImage(c, builder) {
				return true
			}
		}
		return slices.ContainsFunc(c.Secrets, isSecret)
	}
	return false
}

// sharesImage reports whether two services run images of the same repository.
func (s *Stack) sharesImage(a, b types.ServiceConfig) bool {
	repository := func(c types.ServiceConfig) string {
		return imagecopies.WithoutTag(cmp.Or(c.Image, builtImage(s.Name, c.Name)))
	}
	return repository(a) == repository(b)
}
