package projectfiles

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// kind is what a source becomes.
type kind int

const (
	asBind    kind = iota + 1 // it stays a path of the node
	asCopies                  // read-only configs and secrets
	asScratch                 // a writable copy for each task
	asVolume                  // a volume of its own
	asSubpath                 // a part of the volume of a directory above it
)

// source is a relative path that services mount, or that an entry of x-skep.files names below one.
type source struct {
	path string
	// onClient is its absolute path.
	onClient string
	// binds are its mounts, including those that nest adds.
	binds []compose.Bind
	entry compose.FileEntry
	// local is what the client has there, unless readErr is set. It may lack the nested sources.
	local   tree
	readErr error

	kind kind
	// hostPath is the path on the node that has its data. It is the source of the mounts for asBind.
	hostPath string
	// top is the path that the volume replaces, for asVolume and asSubpath.
	top string
	// parts hold the files for asScratch.
	parts []object
}

func (s *source) declared() bool { return s.entry.As != "" }

// followsRelease reports whether each deployment delivers the files of a source.
func (s *source) followsRelease() bool { return s.kind == asCopies || s.kind == asScratch }

// readOnly reports whether all mounts of a source have the option ro.
func (s *source) readOnly() bool {
	return !slices.ContainsFunc(s.binds, func(b compose.Bind) bool { return !b.ReadOnly })
}

// namesFile reports whether a source is a file, or is missing and named like one.
func (s *source) namesFile() bool {
	return s.local.isFile() || s.readErr == nil && s.local.missing() && hostpath.LooksLikeFile(s.path)
}

// wrap adds to an error where the compose files name the source.
func (s *source) wrap(err error) error {
	if s.declared() {
		return fmt.Errorf("x-skep.files: %s: %w", Shown(s.path), err)
	}
	return fmt.Errorf("services.%s.volumes: %s: %w", s.binds[0].Service, Shown(s.path), err)
}

// sourcesOf returns the sources of a stack, a directory before what is below it.
func sourcesOf(stack *compose.Stack) []*source {
	byPath := map[string]*source{}
	add := func(name string, through compose.Bind) *source {
		if byPath[name] == nil {
			byPath[name] = &source{path: name, onClient: filepath.Join(through.Source, below(through.Path, name)), entry: stack.Files[name]}
		}
		return byPath[name]
	}
	for _, b := range stack.Binds {
		if !b.Relative {
			continue
		}
		s := add(b.Path, b)
		s.binds = append(s.binds, b)
		for name := range stack.Files {
			if hostpath.Within(b.Path, name) {
				add(name, b)
			}
		}
	}
	return slices.SortedFunc(maps.Values(byPath), func(a, b *source) int { return cmp.Compare(a.path, b.path) })
}

// below returns the path of inner relative to the directory dir, or "" if they are the same.
func below(dir, inner string) string { return strings.TrimPrefix(inner[len(dir):], "/") }

// at returns the source with a path, or nil.
func (p *Plan) at(name string) *source {
	if i := slices.IndexFunc(p.sources, func(s *source) bool { return s.path == name }); i >= 0 {
		return p.sources[i]
	}
	return nil
}

// within returns the sources at and below a path.
func (p *Plan) within(dir string) []*source {
	return slices.DeleteFunc(slices.Clone(p.sources), func(s *source) bool { return !hostpath.Within(dir, s.path) })
}

// innermost returns the nearest source at or above a path, or nil.
func (p *Plan) innermost(name string) *source {
	for _, s := range slices.Backward(p.sources) {
		if hostpath.Within(s.path, name) {
			return s
		}
	}
	return nil
}

// declaredKind returns the kind of the nearest entry at or above a path, or "".
func (p *Plan) declaredKind(name string) compose.FileKind {
	as := p.stack.Files[name].As
	for _, dir := range parents(name) {
		as = cmp.Or(as, p.stack.Files[dir].As)
	}
	return as
}

// isNested reports whether an entry separates a source, which may be nil, from the directories above it.
func (p *Plan) isNested(s *source) bool {
	if s == nil {
		return false
	}
	as := p.declaredKind(s.path)
	return s.declared() || as == compose.AsCopy || as == compose.AsScratch
}

// read returns the local files of a source.
func (p *Plan) read(s *source, o readOptions) (tree, error) {
	switch {
	case containsProject(s.path):
		return nil, errors.New("the whole project is not copied: mount the files and directories that the service needs, " +
			"or copy them into an image with `build`")
	case !p.project.has(s.path, s.onClient):
		return peek(s.onClient, s.path)
	}
	return p.project.read(s.path, o)
}

// nest mounts a nested source wherever a service mounts a directory above it.
func (p *Plan) nest(s *source) {
	if !p.isNested(s) {
		return
	}
	for _, dir := range parents(s.path) {
		outer := p.at(dir)
		if outer == nil || outer.provides(s) {
			continue
		}
		for _, b := range outer.binds {
			if !p.shows(b, s.path) {
				continue
			}
			inner := compose.Bind{
				Service: b.Service, Source: s.onClient, Target: targetOf(b, s.path), Relative: true, Path: s.path, ReadOnly: b.ReadOnly,
			}
			s.binds, p.targets[b.Service] = append(s.binds, inner), append(p.targets[b.Service], inner.Target)
		}
	}
}

// provides reports whether the mounts of a directory already show a source below it as that needs.
func (s *source) provides(inner *source) bool {
	if s.top != "" {
		return s.top == inner.top
	}
	return s.kind == inner.kind && s.kind != asCopies
}

// targetOf returns where a mount puts a path of the project.
func targetOf(b compose.Bind, name string) string { return path.Join(b.Target, below(b.Path, name)) }

// shows reports whether a mount has a path of the project, and no other mount of the container covers that.
func (p *Plan) shows(b compose.Bind, name string) bool {
	return hostpath.Within(b.Path, name) && !slices.ContainsFunc(p.targets[b.Service], func(other string) bool {
		return !hostpath.Within(other, b.Target) && hostpath.Within(other, targetOf(b, name))
	})
}

// deploys reports whether the deployment concerns the service of a mount.
func (p *Plan) deploys(b compose.Bind) bool { return !slices.Contains(p.state.LeftOut, b.Service) }
