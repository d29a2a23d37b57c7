package projectfiles

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// Conversion tells the user what a source becomes.
type Conversion struct{ Source, Becomes string }

// Conversions describes all sources.
func (p *Plan) Conversions() (list []Conversion) {
	for _, s := range p.sources {
		list = append(list, Conversion{Shown(s.path), p.describe(s)})
	}
	return list
}

func (p *Plan) describe(s *source) string {
	volume := Name(p.stack.Name, s.top)
	switch {
	case s.kind == asBind:
		return "stays a bind mount of " + s.hostPath + " on the node, and is not copied"
	case s.kind == asCopies:
		return p.describeCopies(s) + ", read-only"
	case s.kind == asSubpath:
		return below(s.top, s.path) + " in volume " + volume
	case p.state.exists(volume):
		return "volume " + volume + ", which keeps its data"
	case s.local.files() > 0:
		return fmt.Sprintf("volume %s, new, filled once with %s (if the program only reads them, add :ro to deploy later changes too)",
			volume, planfmt.Plural(s.local.files(), "file"))
	}
	return "volume " + volume + ", new and empty"
}

func (p *Plan) describeCopies(s *source) string {
	names := map[string][]string{}
	for _, e := range s.local {
		if o := p.copyOf(e); !e.dir && o.secret {
			names["secret"] = append(names["secret"], o.name)
		} else if !e.dir {
			names["config"] = append(names["config"], o.name)
		}
	}
	var parts []string
	for _, kind := range []string{"config", "secret"} {
		switch list := names[kind]; {
		case len(list) > 0 && s.local.isFile():
			return kind + " " + list[0]
		case len(list) > 0:
			parts = append(parts, planfmt.Plural(len(list), kind))
		}
	}
	if len(parts) == 0 {
		return "an empty directory"
	}
	return strings.Join(parts, " and ")
}

// Warnings names the local files that do not reach an existing volume, and the volumes that are no longer mounted. same
// reports whether the swarm has these secrets with the same values.
func (p *Plan) Warnings(same func([]swarm.SecretSpec) (bool, error)) (list []string, _ error) {
	for _, s := range p.sources {
		volume := Name(p.stack.Name, s.path)
		switch hasLocalFiles := s.local.files() > 0 || s.readErr != nil; {
		case s.local.missing() && s.expectsFiles() && !p.state.exists(Name(p.stack.Name, s.top)):
			list = append(list, fmt.Sprintf("warning: %s does not exist, so %s will be empty", Shown(s.path), s.binds[0].Target))
		case !p.state.HasVolume(p.stack, s.path) || !hasLocalFiles:
		case s.kind == asCopies && len(p.state.users(volume)) > 0:
			list = append(list, fmt.Sprintf("warning: %s is now copied from the project. The volume %s keeps what tasks have written, "+
				"and returns if you remove :ro", Shown(s.path), volume))
		case s.kind != asVolume:
		case p.state.spareSeed(volume):
			list = append(list, fmt.Sprintf("warning: the local files in %s are not copied, because the volume %s already exists%s",
				Shown(s.path), volume, s.overrideAdvice()))
		default:
			if unchanged, err := p.matchesSeed(s, same); err != nil {
				return nil, err
			} else if !unchanged {
				list = append(list, fmt.Sprintf("warning: the local files in %s differ from those that the volume %s was filled with, and are "+
					"not copied. If the program only reads the directory, add :ro to its mounts%s", Shown(s.path), volume, s.overrideAdvice()))
			}
		}
	}
	return list, nil
}

// expectsFiles reports whether the program probably needs the project to provide a directory.
func (s *source) expectsFiles() bool {
	return s.kind == asCopies || s.kind == asVolume && readByConvention(s.binds[0].Target)
}

// matchesSeed reports whether the local files of a directory are those of its deployed seed.
func (p *Plan) matchesSeed(s *source, same func([]swarm.SecretSpec) (bool, error)) (bool, error) {
	parts, err := p.pack(s)
	if err != nil || len(parts) != p.state.seedParts(Name(p.stack.Name, s.path)) {
		return false, err
	}
	var specs []swarm.SecretSpec
	for _, o := range parts {
		specs = append(specs, swarm.SecretSpec{Annotations: p.annotations(o), Data: o.data})
	}
	return same(specs)
}

// overrideAdvice says how to deploy one file of a directory that is a volume.
func (s *source) overrideAdvice() string {
	i := slices.IndexFunc(s.local, func(e entry) bool { return !e.dir })
	if i <= 0 {
		return ""
	}
	file := s.local[i].path
	return fmt.Sprintf(". A file with a read-only mount of its own, such as %s:%s:ro, is always copied",
		Shown(file), path.Join(s.binds[0].Target, below(s.path, file)))
}
