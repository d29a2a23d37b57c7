package projectfiles

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// findHostPaths finds the sources whose data is on a node, and those that overlap with them.
func (p *Plan) findHostPaths() {
	for _, s := range p.sources {
		for _, b := range s.binds {
			s.hostPath = cmp.Or(s.hostPath, p.state.BoundAt(b))
		}
		if len(s.binds) == 0 {
			continue
		}
		local := s.binds[0].Source
		nothingToCopy := outside(s.path) && !s.declared() || s.local.missing() && s.readErr == nil
		keep := nothingToCopy || p.state.KeepOnNode || slices.Contains(p.state.FormerBinds, local) && p.written(s)
		if p.state.OnNode[local] && keep && !p.converted(s) {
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

// decide sets the kind of a source. The first rule that fits applies.
func (p *Plan) decide(s *source) error {
	above := p.volumeAbove(s)
	inAbove := above != "" && !p.overridesFile(s)
	switch {
	case s.declared():
		return p.decideDeclared(s, above)
	case s.hostPath != "":
		s.kind = asBind
		return nil
	case p.keepsVolume(s):
		return p.keepVolume(s)
	case inAbove && p.state.HasVolume(p.stack, above):
		return p.useExistingVolume(s, above)
	}
	if err := p.checkLocal(s); err != nil {
		return err
	}
	switch {
	case inAbove:
		s.kind, s.top = asSubpath, above
	case s.local.isEmptyFile() && !s.readOnly():
		return fmt.Errorf("it is an empty file, which the program probably writes to, but copied files are read-only: "+
			"add `%s: volume` below x-skep.files, or add :ro", Shown(s.path))
	case s.local.isFile():
		s.kind = asCopies
	case slices.ContainsFunc(p.within(s.path), func(inner *source) bool { return !inner.declared() && p.written(inner) }):
		return p.createVolume(s)
	default:
		return p.release(s, asCopies)
	}
	return nil
}

// decideDeclared applies the entry of a source. above is the result of volumeAbove.
func (p *Plan) decideDeclared(s *source, above string) error {
	isVolume := s.entry.As == compose.AsVolume
	switch {
	case isVolume && p.hasOwnVolume(s):
		return p.keepVolume(s)
	case isVolume && above != "" && p.leavesRelease(s) && p.state.HasVolume(p.stack, above) && p.outdatedIn(above, s):
		above = "" // a volume of its own starts with today's files
	case isVolume && above != "" && len(s.binds) == 0 && p.innermost(path.Dir(s.path)).top == above: // it needs no mount
		s.kind, s.top = asSubpath, above
		return nil
	case isVolume && above != "" && p.state.HasVolume(p.stack, above):
		return p.useExistingVolume(s, above)
	}
	if err := p.checkLocal(s); err != nil {
		return err
	}
	switch {
	case isVolume && above != "":
		s.kind, s.top = asSubpath, above
		return nil
	case isVolume:
		return p.createVolume(s)
	case s.entry.As == compose.AsScratch:
		return p.release(s, asScratch)
	}
	return p.release(s, asCopies)
}

// checkLocal fails if the local files of a source cannot be deployed. Files that git ignores keep their deployed content.
func (p *Plan) checkLocal(s *source) error {
	if s.readErr != nil || !s.local.missing() {
		return s.readErr
	}
	deployed := p.state.copiesAt(s.path)
	isLost := func(e entry) bool { return !p.project.ignores(e.path) }
	staysCopy := s.entry.As == compose.AsCopy || !s.declared() && (deployed.isFile() || !p.written(s))
	// Git removes a directory with its last file.
	wasEmptied := p.project.inGit && !p.project.tracks(s.path) && deployed.find(s.path) == nil
	switch {
	case len(deployed) > 0 && staysCopy && !slices.ContainsFunc(deployed, isLost):
		if slices.ContainsFunc(deployed, func(e entry) bool { return p.state.FormerVersions[e.deployed.id] }) {
			return errors.New("it is missing, and its newest version in the swarm was rolled back: deploy once from a directory that has it")
		}
		s.local = deployed
		if deployed.find(s.path) == nil {
			s.local = append(tree{emptyDirectoryAt(s.path)}, deployed...)
		}
		p.warn(warning.Note, "%s is missing, and git ignores it, so it keeps the content that the swarm has", Shown(s.path))
	case len(deployed) > 0 && !wasEmptied:
		return errors.New("it is missing, but the stack has its files: restore it, or remove it from the compose file")
	case len(deployed) == 0 && s.namesFile() && p.project.ignores(s.path):
		return errors.New("it is missing, git ignores it, and the stack has no copy of it: run `skep deploy` once in a directory that has it")
	case len(deployed) == 0 && s.namesFile():
		return errors.New("it is missing: create the file. If it is a directory, create that")
	}
	return nil
}

// useExistingVolume makes a source a part of the volume for top, if that has it. A node would create a missing part as a
// plain, empty directory.
func (p *Plan) useExistingVolume(s *source, top string) error {
	outer := p.innermost(path.Dir(s.path))
	canHaveOwnVolume := s.declared() && outer != nil && outer.followsRelease()
	isNew := !p.state.mountsSubpath(p.volumeOf(top), below(top, s.path))
	if isNew && (canHaveOwnVolume || s.namesFile()) && p.volumeLacks(top, s) {
		if !s.declared() {
			return fmt.Errorf("the volume %s is filled only once, and does not have this file: below x-skep.files, add `%s: copy`, "+
				"or `%[2]s: volume` if the program writes to it", p.volumeOf(top), Shown(s.path))
		}
		if err := p.checkLocal(s); err != nil {
			return err
		}
		return p.createVolume(s)
	}
	s.kind, s.top = asSubpath, top
	return nil
}

// keepVolume lets a source use the volume that it has.
func (p *Plan) keepVolume(s *source) error {
	s.kind, s.top = asVolume, s.path
	if p.state.mountsSubpath(p.volumeOf(s.path), "") && p.state.isLegacy(p.volumeOf(s.path)) {
		return nil // Skep 1.0 may have left other volumes below it
	}
	return p.checkVolumesBelow(s)
}

// leavesRelease reports whether the deployed services have a source that is now a volume as a copy or a scratch path.
func (p *Plan) leavesRelease(s *source) bool {
	return slices.ContainsFunc(p.stack.Binds, func(b compose.Bind) bool {
		return b.Relative && hostpath.Within(b.Path, s.path) && p.state.releasedAt(specOf(p.stack, b.Service).Name, targetOf(b, s.path))
	})
}

// createVolume gives a source a new volume.
func (p *Plan) createVolume(s *source) error {
	name := p.volumeOf(s.path)
	if declares(p.stack, name) {
		return fmt.Errorf("its volume would be %s, which the file already uses: rename the directory", name)
	}
	if s.local.isFile() && p.state.exists(name) {
		return fmt.Errorf("it is a file, but its volume %s holds a directory: rename the file", name)
	}
	if err := p.checkVolumesBelow(s); err != nil {
		return err
	}
	s.kind, s.top = asVolume, s.path
	return nil
}

// release makes a source follow the release.
func (p *Plan) release(s *source, as kind) error {
	if err := p.checkVolumesBelow(s); err != nil {
		return err
	}
	s.kind = as
	return nil
}

// written reports whether a program may write to a directory. Most files omit :ro, so the target counts too.
func (p *Plan) written(s *source) bool {
	ships := s.local.files() > 0 || p.state.copied(s.path) || p.state.released(p.stack, s)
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

// hasOwnVolume reports whether a volume exists for a source. A directory's does not count for a file of the same name.
func (p *Plan) hasOwnVolume(s *source) bool {
	return p.state.HasVolume(p.stack, s.path) && (!s.local.isFile() || p.holdsSingleFile(s.path))
}

// keepsVolume reports whether a source without an entry has a volume, and goes on using it. The exception is a directory
// of shipped files that the user has since marked as read-only everywhere.
func (p *Plan) keepsVolume(s *source) bool {
	if !p.hasOwnVolume(s) {
		return false
	}
	name := p.volumeOf(s.path)
	if slices.ContainsFunc(p.within(s.path), func(inner *source) bool { return !inner.declared() && !inner.readOnly() }) {
		return true
	}
	for _, user := range p.state.users(name) {
		if !slices.ContainsFunc(p.stack.Services, func(service compose.Service) bool { return service.Spec.Name == user.Spec.Name }) {
			return true // it may still write
		}
	}
	if p.state.isLegacy(name) && len(p.state.seedTargets(name)) == 0 && p.state.onlyRead(name) {
		return true // Skep 1.0 deployed it so, and an upgrade replaces no task
	}
	wasCopied := p.state.released(p.stack, s) || len(p.state.users(name)) == 0 && p.state.copied(s.path)
	return s.local.files() == 0 && !wasCopied
}

// volumeAbove returns the path of a directory above a source whose volume would hold it, or "".
func (p *Plan) volumeAbove(s *source) string {
	holdsData := s.entry.As == compose.AsVolume || p.written(s)
	for dir := path.Dir(s.path); dir != "."; dir = path.Dir(dir) {
		outer, hasVolume := p.at(dir), p.state.HasVolume(p.stack, dir)
		switch {
		case outer == nil:
			if hasVolume && (holdsData || !s.local.isFile()) {
				return dir
			}
		case outer.kind == asVolume, outer.followsRelease() && holdsData && hasVolume:
			return dir
		case outer.followsRelease() && !holdsData:
			return ""
		}
	}
	return ""
}

// checkVolumesBelow fails if a directory would cover the existing volume of a path below it.
func (p *Plan) checkVolumesBelow(s *source) error {
	paths := map[string]string{} // by volume; "" if only the name is known
	for name := range p.state.Volumes {
		if strings.HasPrefix(name, p.volumeOf(s.path)+separator) {
			paths[name] = ""
		}
	}
	for name, r := range p.state.Records {
		if hostpath.Within(s.path, r.GetPath()) {
			paths[name] = r.GetPath()
		}
	}
	for _, inner := range p.within(s.path) {
		name := p.volumeOf(inner.path)
		if _, listed := paths[name]; inner == s || p.isNested(inner) {
			delete(paths, name)
		} else if listed || p.keepsVolume(inner) {
			paths[name] = inner.path
		}
	}
	for _, name := range slices.Sorted(maps.Keys(paths)) {
		if p.state.exists(name) && !declares(p.stack, name) {
			return fmt.Errorf("a directory below it is already the volume %s, whose data it would not show: add `%s: volume` below x-skep.files",
				name, Shown(cmp.Or(paths[name], s.path+"/DIRECTORY")))
		}
	}
	return nil
}

// overridesFile reports whether a file in a volume's directory is copied on its own, and so follows the project.
// That holds for one that is only mounted with :ro, and for one that an earlier deployment copied.
func (p *Plan) overridesFile(s *source) bool {
	if s.local.isFile() {
		return s.readOnly() || p.state.copied(s.path)
	}
	return s.local.missing() && s.readOnly() && p.state.copiesAt(s.path).find(s.path) != nil
}
