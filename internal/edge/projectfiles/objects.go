package projectfiles

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// object is a generated config or secret.
type object struct {
	name, path string
	data       []byte
	secret     bool
	// stored is set if it stays as the swarm has it.
	stored bool
	// id is that of the version that a deployed service has.
	id string
}

func (p *Plan) annotations(o object) swarm.Annotations {
	return swarm.Annotations{Name: o.name, Labels: map[string]string{stackname.Label: p.stack.Name, volumespec.FilesSourceLabel: o.path}}
}

// generate adds the configs and secrets of a source.
func (p *Plan) generate(s *source) (err error) {
	var list []object
	if _, done := p.seeds[s.top]; s.top != "" && !done {
		p.seeds[s.top], err = p.seedOf(s)
		list = p.seeds[s.top].parts
	} else if s.followsRelease() && len(s.binds) > 0 {
		list, err = p.releasedFiles(s)
	}
	for i := 0; err == nil && i < len(list); i++ {
		err = p.add(list[i])
	}
	return err
}

// releasedFiles reads a source as its kind needs, and returns the objects that hold its files.
func (p *Plan) releasedFiles(s *source) (_ []object, err error) {
	if !slices.ContainsFunc(s.local, func(e entry) bool { return e.deployed != nil }) {
		hasOwnMount := func(name string) bool { return p.isNested(p.at(name)) && !s.provides(p.at(name)) }
		s.local, err = p.read(s, readOptions{keepLinks: s.kind == asScratch, skip: hasOwnMount})
		if err != nil {
			return nil, err
		}
	}
	switch {
	case s.kind == asCopies && s.local.files() > maxCopies:
		return nil, fmt.Errorf("it has %d files, and a read-only directory may have %d: copy it into an image with `build`",
			s.local.files(), maxCopies)
	case s.kind == asCopies:
		return p.copies(s.local), nil
	case len(s.binds) > 1:
		return nil, fmt.Errorf("service %s mounts it at %s and service %s at %s, but a scratch path is not shared: declare it as copy or volume",
			s.binds[0].Service, s.binds[0].Target, s.binds[1].Service, s.binds[1].Target)
	case s.readOnly():
		return nil, fmt.Errorf("service %s mounts it with :ro, but a scratch path is writable: remove :ro, or declare it as copy",
			s.binds[0].Service)
	}
	s.parts, err = p.packScratch(s)
	return s.parts, err
}

// copies returns an object for each file of a tree.
func (p *Plan) copies(t tree) (list []object) {
	for _, e := range t {
		if e.deployed != nil {
			list = append(list, *e.deployed)
		} else if !e.dir {
			secret := p.needsSecret(e)
			list = append(list, object{name: p.objectName(e.path, secret), path: e.path, data: e.data, secret: secret})
		}
	}
	return list
}

// needsSecret reports whether the copy of a file must be a secret. One that was a secret stays one, because git does not
// store that a file is private.
func (p *Plan) needsSecret(e entry) bool {
	declared := slices.ContainsFunc(p.stack.Secrets, func(s compose.Secret) bool { return bytes.Equal(s.Spec.Data, e.data) })
	statedPrivate := p.withStated(e, e.plain()).mode&0o004 == 0
	if len(e.data) > 0 && (declared || statedPrivate || e.confidential()) {
		return true
	}
	if now := p.state.copiesAt(e.path).find(e.path); now != nil {
		return now.deployed.secret
	}
	wasInArchive := slices.ContainsFunc(append(parents(e.path), e.path), func(top string) bool { return p.mayHaveBeenPrivate(top, e) })
	return wasInArchive || p.state.Secrets[p.objectName(e.path, true)] != ""
}

// mayHaveBeenPrivate reports whether a file was private when the seed or the scratch path for top was packed. If nothing
// records that, a checkout cannot tell.
func (p *Plan) mayHaveBeenPrivate(top string, e entry) bool {
	has := func(role string) bool { return p.state.Secrets[p.part(top, role, 0, nil).name] != "" }
	isUnknown := has("scratch") || has("seed") && p.state.isLegacy(p.volumeOf(top))
	return p.filledWith(top, e.path).GetConfidential() || isUnknown && p.project.inGit && len(e.data) <= secretspec.MaxSecret
}

// objectName returns the name of the secret or config for a path. The swarm ignores the case of names, so a file keeps
// its object if a rename changes only that.
func (p *Plan) objectName(path string, secret bool) string {
	name, existing := Name(p.stack.Name, path), p.state.Configs
	if secret {
		existing = p.state.Secrets
	}
	for other := range existing {
		if strings.EqualFold(other, name) {
			return other
		}
	}
	return name
}

// copyOf returns the object that holds a file.
func (p *Plan) copyOf(e entry) object { return p.objects[strings.ToLower(Name(p.stack.Name, e.path))] }

func (p *Plan) add(o object) error {
	key := strings.ToLower(o.name) // as the swarm compares names
	kind, limit := "config", secretspec.MaxConfig
	declared := slices.ContainsFunc(p.stack.Configs, func(c compose.Config) bool { return strings.EqualFold(c.Spec.Name, key) })
	if o.secret {
		kind, limit = "secret", secretspec.MaxSecret
		declared = slices.ContainsFunc(p.stack.Secrets, func(s compose.Secret) bool { return strings.EqualFold(s.Spec.Name, key) })
	}
	switch other, taken := p.objects[key]; {
	case declared || taken && other.path != o.path:
		return fmt.Errorf("%s would be the %s %s, but the stack has another of that name: rename the file", Shown(o.path), kind, o.name)
	case len(o.data) > limit:
		return fmt.Errorf("%s has %d KiB, and a %s must have less than %d KiB: copy it into an image with `build`",
			Shown(o.path), len(o.data)>>10, kind, (limit+1)>>10)
	}
	p.objects[key] = o
	return nil
}

func (p *Plan) checkTotal() error {
	total := 0
	for _, o := range p.objects {
		total += len(o.data)
	}
	if total <= maxTotal {
		return nil
	}
	return fmt.Errorf("the mounted files have %d KiB together, and a stack may have %d KiB: copy the largest into an image with `build`",
		total>>10, maxTotal>>10)
}
