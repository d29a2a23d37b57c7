package projectfiles

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// warnOfDifferences says how a source differs from a bind mount, apart from skipped changes and hidden data.
func (p *Plan) warnOfDifferences(s *source) {
	isNewVolume := s.top != "" && !p.state.exists(p.volumeOf(s.top))
	if s.top != "" && !isNewVolume {
		p.warnOfUnappliedEntry(s)
		p.warnOfUncovered(s)
		return
	}
	if s.kind == asBind || !slices.ContainsFunc(s.binds, p.deploys) {
		return
	}
	needsFiles := s.kind == asCopies || s.kind == asVolume && !s.declared() && readByConvention(s.binds[0].Target)
	if needsFiles && s.local.missing() {
		p.warn(warning.FilesMissing, "%s does not exist, so %s will be empty", Shown(s.path), s.binds[0].Target)
	}
	if s.kind == asCopies && !s.declared() && slices.ContainsFunc(s.binds, func(b compose.Bind) bool { return b.Writable }) {
		p.warn(warning.Volume, "%s is a read-only copy, although its mount has :rw. To let the program write, %s",
			Shown(s.path), volumespec.WritableAdvice)
	}
	p.warnOfLinks(s)
	if s.followsRelease() {
		p.warnOfWiderModes(s)
		p.warnOfMountPoint(s)
	}
	if s.kind == asCopies {
		p.warnOfIgnoredFiles(s)
	}
	if s.kind == asScratch {
		p.warnOfIgnoredScratch(s)
	}
}

// warnOfLinks names the symbolic links that are replaced with what they lead to.
func (p *Plan) warnOfLinks(s *source) {
	var copied []string
	for _, e := range s.local {
		if e.resolved == "" || !slices.ContainsFunc(s.binds, func(b compose.Bind) bool { return p.shows(b, e.path) }) {
			continue
		}
		holdsIt := func(other *source) bool {
			return other.top != "" && (other == p.innermost(e.resolved) || hostpath.Within(e.resolved, other.path))
		}
		if slices.ContainsFunc(p.sources, holdsIt) {
			p.warn(warning.FilesSkipped, "the symbolic link %s becomes a copy, which does not show what tasks write to %s: remove the link, "+
				"and mount that path at %s", Shown(e.path), Shown(e.resolved), targetOf(s.binds[0], e.path))
		} else {
			copied = append(copied, e.path)
		}
	}
	if len(copied) > 0 {
		p.warn(warning.Note, "these symbolic links are replaced with what they lead to: %s", few(copied))
	}
}

// warnOfWiderModes names the private files that every user of the container can read.
func (p *Plan) warnOfWiderModes(s *source) {
	private := slices.DeleteFunc(slices.Clone(s.local), func(e entry) bool {
		mode, _, _ := p.stated(e.path)
		return e.dir || !e.private || mode != nil || p.innermost(e.path) != s
	})
	if len(private) == 0 {
		return
	}
	as := compose.AsCopy
	if s.kind == asScratch {
		as = compose.AsScratch
	}
	owner := containerOf(specOf(p.stack, s.binds[0].Service)).User
	if owner == "" || strings.Trim(owner, "0123456789:") != "" { // only the image can resolve a name
		owner = "0"
	}
	p.warn(warning.Note, "every user of the container can read %s. To keep the mode, add `%s: {as: %s, mode: \"%04o\", owner: %q}` "+
		"below x-skep.files, with the ID of the program's user", few(private.paths()), Shown(private[0].path), as, private[0].mode, owner)
}

// warnOfMountPoint says that a new file on top of a volume leaves a trace there, as a nested bind mount does.
func (p *Plan) warnOfMountPoint(s *source) {
	outer := p.innermost(path.Dir(s.path))
	isOnVolume := outer != nil && outer.top != "" && p.state.exists(p.volumeOf(outer.top))
	if isOnVolume && s.declared() && s.local.isFile() && !p.state.released(p.stack, s) && p.volumeLacks(outer.top, s) {
		p.warn(warning.Note, "the volume %s gets an empty file as the mount point of %s, which tasks see without the entry, as after a rollback",
			p.volumeOf(outer.top), Shown(s.path))
	}
}

// warnOfUncovered names the files of an existing volume that reappear, because no copy covers them any more.
func (p *Plan) warnOfUncovered(s *source) {
	volume := p.volumeOf(s.top)
	if p.leavesRelease(s) {
		p.warn(warning.FilesSkipped, "%s goes back to what the volume %s has, without the changes that were released since: "+
			"`skep cp` copies files there", Shown(s.path), volume)
		return
	}
	for _, b := range s.binds {
		service := specOf(p.stack, b.Service).Name
		for _, target := range p.state.releasedBelow(service, b.Target) {
			name := path.Join(s.path, below(path.Clean(b.Target), target))
			if !p.deploys(b) || !p.shows(b, name) || p.innermost(name) != s {
				continue
			}
			current, complete := p.listVolume(s.top, name, nil)
			switch local, _ := p.project.read(name, readOptions{keepLinks: true}); { // what cannot be read differs
			case complete && len(differences(local.withoutDirectories(), current)) == 0:
			case local.missing() && len(current) == 1 && current[0].GetPath() == name:
				p.warn(warning.FilesSkipped, "%s is no longer in the project, but the volume %s has an older or empty file there, which tasks "+
					"now see. To delete it after this deployment, run `skep exec %s rm %s`", Shown(name), volume, service, quoted(target))
			default:
				p.warn(warning.FilesSkipped, "%s goes back to what the volume %s has, which differs from the project: to go on deploying it, "+
					"add `%[1]s: copy` below x-skep.files", Shown(name), volume)
			}
		}
	}
}

// warnOfIgnoredFiles names the deployed files that this checkout lacks only because git ignores them.
func (p *Plan) warnOfIgnoredFiles(s *source) {
	removed := slices.DeleteFunc(p.state.copiesAt(s.path), func(e entry) bool {
		return s.local.find(e.path) != nil || p.innermost(e.path) != s || !p.project.ignores(e.path)
	})
	if len(removed) > 0 {
		p.warn(warning.FilesMissing, "the services lose %s, which git ignores. A file with an entry of its own, such as `%s: copy` below "+
			"x-skep.files, keeps its deployed content", few(removed.paths()), Shown(removed[0].path))
	}
}

// warnOfIgnoredScratch names the files of a scratch path that other checkouts lack. Its archive is replaced as a whole.
func (p *Plan) warnOfIgnoredScratch(s *source) {
	local := slices.DeleteFunc(slices.Clone(s.local), func(e entry) bool { return e.dir || !p.project.ignores(e.path) })
	if len(local) > 0 {
		p.warn(warning.FilesMissing, "git ignores %s, so a deployment from another checkout does not have that: commit it, "+
			"or add `%s: copy` below x-skep.files", few(local.paths()), Shown(local[0].path))
	}
}

// warnOfUnappliedEntry warns if an existing volume has another mode or owner than the entry of a source states.
func (p *Plan) warnOfUnappliedEntry(s *source) {
	if s.entry == (compose.FileEntry{As: s.entry.As}) {
		return
	}
	found := p.statInVolume(s.top, s.path)
	if found == nil {
		return
	}
	want := p.withStated(entry{path: s.path, dir: !s.namesFile()}, attributes{mode: found.GetMode() & 0o777})
	differs := func(stated *uint32, id uint32) bool { return stated != nil && *stated != id }
	actual := fmt.Sprintf("has the mode %04o and the owner %d:%d", found.GetMode(), found.GetUid(), found.GetGid())
	if found.GetMissing() {
		actual = "does not exist"
	} else if want.mode == found.GetMode()&0o777 && !differs(want.uid, found.GetUid()) && !differs(want.gid, found.GetGid()) {
		return
	}
	p.warn(warning.FilesSkipped, "%s %s in the volume %s. Its entry applies only when a volume is filled: change the files with "+
		"mkdir, chmod and chown in `skep exec`", Shown(s.path), actual, p.volumeOf(s.top))
}
