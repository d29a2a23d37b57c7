package projectfiles

import (
	"bytes"
	"path"
	"slices"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file finds what tasks have written to volumes, and warns if a deployment would hide it.

// writes describes what tasks have written at a path.
type writes struct {
	files []string
	// unknown is set if there may be more.
	unknown bool
}

// String returns "" if tasks have written nothing.
func (w writes) String() string {
	switch {
	case len(w.files) > 0:
		return "what tasks have written (" + few(w.files) + ")"
	case w.unknown:
		return "whatever tasks have written, which could not be checked"
	}
	return ""
}

// listVolume returns the files that the volume for top has at a path, with their paths in the project.
func (p *Plan) listVolume(top, name string, exclude []string) (files []*skepv1.ProjectFile, complete bool) {
	var options client.ListingOptions
	for _, inner := range exclude {
		options.Exclude = append(options.Exclude, below(name, inner))
	}
	listing := p.state.List(p.volumeOf(top), p.inVolume(top, name), options)
	for _, f := range listing.GetFiles() {
		files = append(files, &skepv1.ProjectFile{Path: path.Join(name, f.GetPath()), Digest: f.GetDigest(), Executable: f.GetExecutable()})
	}
	return files, listing != nil && !listing.GetTruncated()
}

// statInVolume describes a path in the volume for top, or returns nil.
func (p *Plan) statInVolume(top, name string) *skepv1.VolumeListing {
	return p.state.List(p.volumeOf(top), p.inVolume(top, name), client.ListingOptions{RootOnly: true})
}

// volumeLacks reports whether the volume for top has nothing at the path of a source. If the node does not answer, only a
// file without an entry can count as missing, because that fails the deployment instead of hiding data.
func (p *Plan) volumeLacks(top string, s *source) bool {
	if found := p.statInVolume(top, s.path); found != nil {
		return found.GetMissing()
	}
	return !s.declared() && !p.state.isLegacy(p.volumeOf(top)) && p.filledWith(top, s.path) == nil
}

// filledWith returns the record of a file with which the volume for top was filled, or nil.
func (p *Plan) filledWith(top, name string) *skepv1.ProjectFile {
	for _, f := range p.state.Records[p.volumeOf(top)].GetFiles() {
		if f.GetPath() == name {
			return f
		}
	}
	return nil
}

// writesTo returns the files at a path of a volume that neither its seed nor the project has.
func (p *Plan) writesTo(top, name string, exclude []string) writes {
	files, complete := p.listVolume(top, name, exclude)
	result := writes{unknown: !complete}
	for _, f := range files {
		if !bytes.Equal(f.GetDigest(), p.filledWith(top, f.GetPath()).GetDigest()) && !p.projectHas(f) {
			result.files = append(result.files, f.GetPath())
		}
	}
	return result
}

// projectHas reports whether a file of a volume equals the project's, or is the empty mount point of its copy.
func (p *Plan) projectHas(f *skepv1.ProjectFile) bool {
	local, err := p.project.read(f.GetPath(), readOptions{})
	return err == nil && local.isFile() && (bytes.Equal(f.GetDigest(), local[0].digest()) || bytes.Equal(f.GetDigest(), entry{}.digest()))
}

// outdatedIn reports whether the volume for top has only an earlier state of a source, or its mount point.
func (p *Plan) outdatedIn(top string, s *source) bool {
	current, _ := p.listVolume(top, s.path, nil)
	return len(differences(s.local.withoutDirectories(), current)) > 0 && p.writesTo(top, s.path, nil).String() == ""
}

// volumesAround returns the paths at and above a source that have a volume.
func (p *Plan) volumesAround(s *source) []string {
	return slices.DeleteFunc(append([]string{s.path}, parents(s.path)...), func(dir string) bool { return !p.state.HasVolume(p.stack, dir) })
}

// warnOfHiddenData asks for consent if a source takes the place of files that tasks have written.
func (p *Plan) warnOfHiddenData(s *source) {
	if s.kind == asBind || !slices.ContainsFunc(s.binds, p.deploys) {
		return
	}
	if s.hostPath != "" && !s.readOnly() && !p.state.released(p.stack, s) {
		p.warn(warning.VolumeBecomesCopy, "the entry for %s replaces the bind mount of %s. Its files stay on the node, but the services "+
			"no longer see them: remove the entry to keep the mount", Shown(s.path), s.hostPath)
	}
	if !s.followsRelease() {
		return
	}
	for _, top := range p.volumesAround(s) {
		for _, name := range p.newlyCovered(top, s) {
			var nested []string
			for _, inner := range p.within(name) {
				if inner.path != name && p.isNested(inner) {
					nested = append(nested, inner.path)
				}
			}
			if written := p.writesTo(top, name, nested).String(); written != "" {
				p.warn(warning.VolumeBecomesCopy, "%s no longer comes from its volume, which hides %s. To keep a path visible, declare it as "+
					"`volume` below x-skep.files. The volume %s is not changed, and a rollback uses it again", Shown(name), written, p.volumeOf(top))
			}
		}
	}
}

// newlyCovered returns the paths in the volume for top that a source covers now, and did not in the deployed services.
func (p *Plan) newlyCovered(top string, s *source) (names []string) {
	stillSeesVolume := func(b compose.Bind) bool {
		service := specOf(p.stack, b.Service).Name
		return !p.state.releasedAt(service, b.Target) && slices.ContainsFunc(p.state.container(service).Mounts, func(m mount.Mount) bool {
			return m.Source == p.volumeOf(top) && hostpath.Within(m.Target, b.Target)
		})
	}
	if !p.state.released(p.stack, s) || slices.ContainsFunc(s.binds, stillSeesVolume) {
		return []string{s.path}
	}
	for _, m := range p.state.mountsOf(p.volumeOf(top)) {
		if name := path.Join(top, subpathOf(m)); hostpath.Within(s.path, name) && p.innermost(name) == s {
			names = append(names, name)
		}
	}
	return names
}

// Replaces reports whether the project's files take the place of their own volume at a target of a deployed service.
// Warnings then says whether that hides data.
func (p *Plan) Replaces(service, target string) bool {
	for _, s := range p.sources {
		for _, b := range s.binds {
			if !s.followsRelease() || specOf(p.stack, b.Service).Name != service || !hostpath.Within(b.Target, target) {
				continue
			}
			name, was := path.Join(s.path, below(path.Clean(b.Target), path.Clean(target))), p.state.mountAt(service, target)
			for _, top := range append([]string{s.path}, parents(s.path)...) {
				if was.Source == p.volumeOf(top) && subpathOf(was) == p.inVolume(top, name) && p.innermost(name) == s {
					return true
				}
			}
		}
	}
	return false
}
