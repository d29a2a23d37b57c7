package projectfiles

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file finds the changes of the project that do not reach volumes, which are filled only once.

// maxSkipped bounds the paths that status is told of.
const maxSkipped = 20

// compareVolumes records the files of the new volumes, and compares the project with those of the others.
func (p *Plan) compareVolumes() error {
	var errs []error
	for _, top := range slices.Sorted(maps.Keys(p.seeds)) {
		switch volume := p.volumeOf(top); {
		case len(p.mountsOf(top)) == 0:
		case !p.state.exists(volume):
			p.records = append(p.records, p.newRecord(top))
		case p.state.isLegacy(volume):
			errs = append(errs, p.compareLegacy(top))
		default:
			errs = append(errs, p.compare(top))
		}
	}
	return errors.Join(errs...)
}

// mountsOf returns the mounts of a volume by the services that are being deployed.
func (p *Plan) mountsOf(top string) (list []compose.Bind) {
	for _, s := range p.within(top) {
		for _, b := range s.binds {
			if s.top == top && p.deploys(b) {
				list = append(list, b)
			}
		}
	}
	return list
}

func (p *Plan) newRecord(top string) *skepv1.ProjectVolume {
	r := &skepv1.ProjectVolume{Name: p.volumeOf(top), Stack: p.stack.Name, Path: top, SingleFile: p.holdsSingleFile(top)}
	for _, b := range p.mountsOf(top) {
		r.Global = r.GetGlobal() || isGlobal(specOf(p.stack, b.Service))
	}
	for _, e := range p.seeds[top].files {
		if !e.dir {
			r.Files = append(r.Files, &skepv1.ProjectFile{
				Path: e.recordedPath(), Digest: e.digest(), Executable: e.executable, Tracked: p.project.tracks(e.path),
				Confidential: e.confidential(),
			})
		}
	}
	return r
}

// expects reports whether a service gets a path from the volume for top, although no entry says that it may differ there.
func (p *Plan) expects(top, name string) bool {
	return p.declaredKind(name) != compose.AsVolume &&
		slices.ContainsFunc(p.mountsOf(top), func(b compose.Bind) bool { return p.shows(b, name) })
}

// readExpected returns the local files that the volume for top is expected to have, without those that o skips.
func (p *Plan) readExpected(top string, o readOptions) (tree, error) {
	alsoSkip := o.skip
	o.skip = func(name string) bool {
		leadsToOne := slices.ContainsFunc(p.within(name), func(s *source) bool { return p.expects(top, s.path) })
		return !leadsToOne && !p.expects(top, name) || alsoSkip != nil && alsoSkip(name)
	}
	if o.skip(top) {
		return nil, nil
	}
	files, err := p.read(p.sourceFor(top), o)
	return files.withoutDirectories(), err
}

// sourceFor returns the source at the path of a volume, or a stand-in if services mount only parts of it.
func (p *Plan) sourceFor(top string) *source {
	first := p.within(top)[0]
	if first.path == top {
		return first
	}
	return &source{path: top, onClient: first.onClient[:len(first.onClient)-len(first.path)+len(top)]}
}

// compare fails if tracked files differ from those with which a volume was filled, and warns of other files.
func (p *Plan) compare(top string) error {
	filled := slices.DeleteFunc(slices.Clone(p.state.Records[p.volumeOf(top)].GetFiles()), func(f *skepv1.ProjectFile) bool {
		return !p.expects(top, f.GetPath())
	})
	if p.project.inGit {
		tracked, err := p.readExpected(top, readOptions{keepLinks: true, skip: func(name string) bool { return !p.project.tracks(name) }})
		if err != nil {
			return p.unreadableError(top, err)
		}
		// A file that git has since been told to ignore is data from then on.
		relevant := slices.DeleteFunc(slices.Clone(filled), func(f *skepv1.ProjectFile) bool {
			return !p.project.tracks(f.GetPath()) && (!f.GetTracked() || p.project.ignores(f.GetPath()))
		})
		if changed := differences(tracked, relevant); len(changed) > 0 {
			return p.skippedError(top, changed, tracked)
		}
		p.recordTracked(top, tracked)
	}
	all, err := p.readExpected(top, readOptions{keepLinks: true})
	changed := slices.DeleteFunc(differences(all, filled), func(name string) bool {
		return all.find(name) == nil && (len(all) == 0 || p.project.ignores(name)) // a checkout lacks the data of development
	})
	if err != nil {
		changed = []string{top}
	}
	p.warnOfSkipped(top, changed)
	return nil
}

// recordTracked notes the files that git has begun to track since a volume was filled, so that their removal is a change.
func (p *Plan) recordTracked(top string, tracked tree) {
	before := p.state.Records[p.volumeOf(top)]
	after := proto.CloneOf(before)
	for _, f := range after.GetFiles() {
		f.Tracked = f.GetTracked() || tracked.find(f.GetPath()) != nil
	}
	if !proto.Equal(before, after) {
		p.records = append(p.records, after)
	}
}

// differences returns the sorted paths of the files that were added, changed or removed.
func differences(local tree, before []*skepv1.ProjectFile) (names []string) {
	left := map[string]*skepv1.ProjectFile{}
	for _, f := range before {
		left[f.GetPath()] = f
	}
	for _, e := range local {
		f := left[e.recordedPath()]
		if !bytes.Equal(f.GetDigest(), e.digest()) || hasModes && f.GetExecutable() != e.executable {
			names = append(names, e.recordedPath())
		}
		delete(left, e.recordedPath())
	}
	names = slices.AppendSeq(names, maps.Keys(left))
	slices.Sort(names)
	return names
}

// compareLegacy warns of the local files that do not reach a volume of Skep 1.0, and records them for status.
func (p *Plan) compareLegacy(top string) error {
	skipped, err := p.skippedByLegacy(top)
	if err != nil {
		return err
	}
	p.warnOfSkipped(top, skipped)
	volume := p.volumeOf(top)
	skipped = skipped[:min(len(skipped), maxSkipped)]
	if !slices.Equal(skipped, p.state.Records[volume].GetSkipped()) {
		p.records = append(p.records, &skepv1.ProjectVolume{Name: volume, Stack: p.stack.Name, Path: top, Legacy: true, Skipped: skipped})
	}
	return nil
}

// skippedByLegacy returns top itself if it cannot tell which files have changed.
func (p *Plan) skippedByLegacy(top string) ([]string, error) {
	local, err := p.readExpected(top, readOptions{})
	if err != nil {
		return []string{top}, nil //nolint:nilerr // such files cannot be in a seed
	}
	if len(local) == 0 {
		return nil, nil
	}
	if unchanged, err := p.matchesSeed(top); unchanged || err != nil {
		return nil, err
	}
	current, complete := p.listVolume(top, top, nil)
	if !complete {
		return []string{top}, nil
	}
	changed := differences(local, current)
	skipped := slices.DeleteFunc(slices.Clone(changed), func(name string) bool { return local.find(name) == nil })
	// The other files of the volume were written by tasks or removed from the project. A copy on top of the volume is the
	// likelier reason why the seed differs.
	if len(skipped) == 0 && len(changed) > 0 && !slices.ContainsFunc(p.within(top), (*source).followsRelease) {
		return []string{top}, nil
	}
	return skipped, nil
}

// matchesSeed reports whether the local files of a directory are those with which Skep 1.0 has filled its volume.
func (p *Plan) matchesSeed(top string) (bool, error) {
	archive, _ := p.packV1(p.sourceFor(top)) // without an archive, nothing matches
	parts, volume := p.split(top, "seed", archive), p.volumeOf(top)
	if p.state.spareSeed(volume) || len(parts) != len(p.state.seedTargets(volume)) {
		return false, nil
	}
	var specs []swarm.SecretSpec
	for _, o := range parts {
		specs = append(specs, swarm.SecretSpec{Annotations: p.annotations(o), Data: o.data})
	}
	return p.state.HasSecrets(specs)
}

// warnOfSkipped names the changes that do not reach a volume. They need consent, unless git ignores the files.
func (p *Plan) warnOfSkipped(top string, names []string) {
	if len(names) == 0 {
		return
	}
	which := ""
	if names[0] != top {
		which = " (" + few(names) + ")"
	}
	dir := p.mountedAbove(top, names[0])
	text := fmt.Sprintf("warning: the local files in %s differ from those that the volume %s was filled with, and are not copied%s. "+
		"Below x-skep.files, add `%[1]s: volume` to keep the server's files, or declare as `copy` what each release must deploy",
		Shown(dir), p.volumeOf(top), which)
	hasEdit := slices.ContainsFunc(names, func(name string) bool { return !p.project.ignores(name) })
	p.warnings = append(p.warnings, warning.Warning{Code: warning.FilesSkipped, Text: text, Protected: hasEdit})
}

// mountedAbove returns the outermost mounted path of a volume that contains a file, or else its first.
func (p *Plan) mountedAbove(top, name string) string {
	mounts := p.mountsOf(top)
	return mounts[max(0, slices.IndexFunc(mounts, func(b compose.Bind) bool { return hostpath.Within(b.Path, name) }))].Path
}
