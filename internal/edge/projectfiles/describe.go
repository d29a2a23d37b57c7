package projectfiles

import (
	"fmt"
	"strings"

	"github.com/skep-dev/skep/internal/core/phrase"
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
	volume := p.volumeOf(s.top)
	switch {
	case s.kind == asBind:
		return "stays a bind mount of " + s.hostPath + " on the node, and is not copied"
	case s.kind == asCopies:
		return p.describeCopies(s) + ", read-only"
	case s.kind == asScratch:
		return "scratch with " + phrase.Plural(s.local.files(), "file") + ", whose changes are discarded with each task"
	case s.kind == asSubpath:
		return below(s.top, s.path) + " in volume " + volume
	case p.state.GetsData: // the deployment says which
		return "volume " + volume
	case p.state.exists(volume) || p.state.Unused[volume]:
		return "volume " + volume + ", which keeps its data"
	case s.local.files() > 0 && s.declared():
		return fmt.Sprintf("volume %s, new, filled once with %s", volume, phrase.Plural(s.local.files(), "file"))
	case s.local.files() > 0:
		return fmt.Sprintf("volume %s, new, filled once with %s (if the program only reads them, add :ro to deploy later changes too)",
			volume, phrase.Plural(s.local.files(), "file"))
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
			parts = append(parts, phrase.Plural(len(list), kind))
		}
	}
	if len(parts) == 0 {
		return "an empty directory"
	}
	return strings.Join(parts, " and ")
}
