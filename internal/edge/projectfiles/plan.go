package projectfiles

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/hostpath"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// kind is what a source becomes.
type kind int

const (
	asBind    kind = iota + 1 // it stays a path of the node
	asCopies                  // read-only configs and secrets
	asVolume                  // a volume of its own
	asSubpath                 // a part of the volume of a directory above it
)

// source is a relative path with the mounts that name it.
type source struct {
	path  string
	binds []compose.Bind
	// local is what the client has there, unless readErr is set.
	local   tree
	readErr error

	kind kind
	// hostPath is the source of the bind mounts, for asBind.
	hostPath string
	// top is the path that the volume replaces, for asVolume and asSubpath.
	top string
}

// Plan says what becomes of each relative source of a stack.
type Plan struct {
	stack   *compose.Stack
	state   State
	sources []*source // a directory precedes what is below it
	objects map[string]object
	// seeds has the names of the secrets with the initial files of each volume.
	seeds map[string][]string
}

// New reads the relative sources of a stack and decides what they become. Its error lists all that cannot be converted.
func New(stack *compose.Stack, state State) (*Plan, error) {
	p := &Plan{stack: stack, state: state, objects: map[string]object{}, seeds: map[string][]string{}}
	if err := p.readSources(); err != nil {
		return nil, err
	}
	p.keepBinds()
	var errs []error
	for _, s := range p.sources {
		err := p.decide(s)
		if err == nil {
			err = p.generate(s)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("services.%s.volumes: %s: %w", s.binds[0].Service, Shown(s.path), err))
		}
	}
	if err := errors.Join(append(errs, p.checkTotal())...); err != nil {
		return nil, fmt.Errorf("the project's files cannot be copied, and nothing was changed\n%w", err)
	}
	return p, nil
}

func (p *Plan) readSources() error {
	byPath := map[string][]compose.Bind{}
	for _, b := range p.stack.Binds {
		if b.Relative {
			byPath[b.Path] = append(byPath[b.Path], b)
		}
	}
	if len(byPath) == 0 {
		return nil
	}
	root, err := os.OpenRoot(p.stack.Dir)
	if err != nil {
		return fmt.Errorf("read the project's files: %w", err)
	}
	defer root.Close() //nolint:errcheck // only read from
	for _, name := range slices.Sorted(maps.Keys(byPath)) {
		s := &source{path: name, binds: byPath[name]}
		switch {
		case name == ".":
			s.readErr = errors.New("the whole project is not copied: mount the files and directories that the service needs, " +
				"or copy them into an image with `build`")
		case outside(name):
			s.local, s.readErr = peek(s.binds[0].Source, name)
		default:
			s.local, s.readErr = read(root, name)
		}
		p.sources = append(p.sources, s)
	}
	return nil
}

// keepBinds finds the sources whose data is on a node, and those that overlap with them.
func (p *Plan) keepBinds() {
	for _, s := range p.sources {
		for _, b := range s.binds {
			s.hostPath = cmp.Or(s.hostPath, p.state.BoundAt(b))
		}
		nothingToCopy := outside(s.path) || s.local.missing() && s.readErr == nil
		if local := s.binds[0].Source; p.state.OnNode[local] && (nothingToCopy || p.state.KeepOnNode) && !p.converted(s) {
			s.hostPath = cmp.Or(s.hostPath, local)
		}
	}
	for _, kept := range slices.DeleteFunc(slices.Clone(p.sources), func(s *source) bool { return s.hostPath == "" }) {
		for _, s := range p.sources {
			switch {
			case s.hostPath != "" || p.converted(s):
			case hostpath.Within(kept.path, s.path):
				s.hostPath = path.Join(kept.hostPath, below(kept.path, s.path))
			case hostpath.Within(s.path, kept.path):
				s.hostPath = strings.TrimSuffix(path.Clean(kept.hostPath), "/"+below(s.path, kept.path))
			}
		}
	}
}

// converted reports whether an earlier deployment has converted a source.
func (p *Plan) converted(s *source) bool {
	return p.state.HasVolume(p.stack, s.path) || p.state.copied(s.path) || p.volumeAbove(s) != ""
}

// below returns the path of inner relative to the directory dir, or "" if they are the same.
func below(dir, inner string) string { return strings.TrimPrefix(inner[len(dir):], "/") }

// decide sets the kind of a source. The first rule that fits applies.
func (p *Plan) decide(s *source) error {
	above := p.volumeAbove(s)
	switch {
	case s.hostPath != "":
		s.kind = asBind
	case p.keepsVolume(s):
		s.kind, s.top = asVolume, s.path
	case above != "" && !p.overridesFile(s) && p.state.HasVolume(p.stack, above):
		s.kind, s.top = asSubpath, above
	case s.readErr != nil:
		return s.readErr
	case s.local.missing() && p.state.copied(s.path):
		return errors.New("it is missing, but the stack has its files: restore it, or remove the mount")
	case s.local.missing() && hostpath.LooksLikeFile(s.path):
		return errors.New("it is missing: create the file. If it is a directory, create that")
	case above != "" && !p.overridesFile(s):
		s.kind, s.top = asSubpath, above
	case s.local.isFile() && len(s.local[0].data) == 0 && !s.readOnly():
		return errors.New("it is an empty file, which the program probably writes to, but copied files are read-only: " +
			"mount a directory that contains it, or add :ro")
	case s.local.isFile():
		s.kind = asCopies
	default:
		return p.decideDirectory(s)
	}
	return nil
}

// decideDirectory decides for a directory that has no volume yet.
func (p *Plan) decideDirectory(s *source) error {
	if inner := p.volumeBelow(s); inner != "" {
		return fmt.Errorf("a directory below it is already the volume %s, whose data it would not show: mount its subdirectories one by one",
			inner)
	}
	written := slices.ContainsFunc(p.sources, func(other *source) bool { return hostpath.Within(s.path, other.path) && p.written(other) })
	switch name := Name(p.stack.Name, s.path); {
	case !written && s.local.files() > maxCopies:
		return fmt.Errorf("it has %d files, and a read-only directory may have %d: copy it into an image with `build`",
			s.local.files(), maxCopies)
	case !written:
		s.kind = asCopies
	case declares(p.stack, name):
		return fmt.Errorf("its volume would be %s, which the file already uses: rename the directory", name)
	default:
		s.kind, s.top = asVolume, s.path
	}
	return nil
}

// readOnly reports whether all mounts of a source have the option ro.
func (s *source) readOnly() bool {
	return !slices.ContainsFunc(s.binds, func(b compose.Bind) bool { return !b.ReadOnly })
}

// written reports whether a program may write to a directory. Most files omit :ro, so the target counts too.
func (p *Plan) written(s *source) bool {
	ships := s.local.files() > 0 || p.state.copied(s.path)
	return !s.local.isFile() && slices.ContainsFunc(s.binds, func(b compose.Bind) bool {
		onlyRead := b.ReadOnly || ships && readByConvention(b.Target)
		return b.Writable || !onlyRead
	})
}

// readByConvention reports whether programs only read a directory of their container.
func readByConvention(target string) bool {
	known := []string{"/etc/nginx", "/usr/share/nginx/html", "/etc/caddy", "/etc/prometheus", "/etc/grafana/provisioning"}
	return strings.Contains(target+"/", ".d/") || slices.ContainsFunc(known, func(dir string) bool { return hostpath.Within(dir, target) })
}

// keepsVolume reports whether a source has a volume, and goes on using it. The exception is a directory of shipped files
// that the user has since marked as read-only everywhere.
func (p *Plan) keepsVolume(s *source) bool {
	if !p.state.HasVolume(p.stack, s.path) {
		return false
	}
	name := Name(p.stack.Name, s.path)
	users := p.state.users(name)
	for _, user := range users {
		if !slices.ContainsFunc(p.stack.Services, func(service compose.Service) bool { return service.Spec.Name == user.Spec.Name }) {
			return true // it may still write
		}
	}
	ships := s.local.files() > 0
	if len(users) == 0 {
		ships = ships || p.state.copied(s.path)
	} else {
		ships = ships && p.state.seedParts(name) > 0
	}
	writable := slices.ContainsFunc(p.sources, func(other *source) bool { return hostpath.Within(s.path, other.path) && !other.readOnly() })
	return writable || !ships
}

// volumeAbove returns the path of a directory above a source that is a volume, or "".
func (p *Plan) volumeAbove(s *source) string {
	for dir := path.Dir(s.path); dir != "."; dir = path.Dir(dir) {
		i := slices.IndexFunc(p.sources, func(other *source) bool { return other.path == dir })
		formerSource := i < 0 && !s.local.isFile() && p.state.HasVolume(p.stack, dir)
		if formerSource || i >= 0 && p.sources[i].kind == asVolume {
			return dir
		}
	}
	return ""
}

// volumeBelow returns the name of the existing volume of a directory below a source, or "".
func (p *Plan) volumeBelow(s *source) string {
	for _, other := range p.sources {
		if other != s && hostpath.Within(s.path, other.path) && p.keepsVolume(other) {
			return Name(p.stack.Name, other.path)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(p.state.Volumes)) {
		if strings.HasPrefix(name, Name(p.stack.Name, s.path)+separator) && !declares(p.stack, name) {
			return name
		}
	}
	return ""
}

// overridesFile reports whether a file in a volume's directory is copied on its own, and so follows the project.
// That holds for one that is only mounted with :ro, and for one that an earlier deployment copied.
func (p *Plan) overridesFile(s *source) bool {
	if s.local.isFile() {
		return s.readOnly() || p.state.copied(s.path)
	}
	return s.local.missing() && s.readOnly() && p.state.copied(s.path)
}
