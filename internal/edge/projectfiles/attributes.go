package projectfiles

import (
	"cmp"
	"io/fs"
	"runtime"
)

// hasModes is set where files have Unix permissions.
const hasModes = runtime.GOOS != "windows"

// attributes are the permissions and the owner of a file. A nil ID leaves the choice to the node.
type attributes struct {
	mode     uint32
	uid, gid *uint32
}

// attributesOf returns those that an entry has in the project.
func attributesOf(e entry, info fs.FileInfo) attributes {
	if !hasModes {
		return e.plain()
	}
	a := attributes{mode: uint32(info.Mode().Perm())}
	if e.dir && info.Mode()&fs.ModeSetgid != 0 {
		a.mode |= 0o2000
	}
	if e.dir && info.Mode()&fs.ModeSticky != 0 {
		a.mode |= 0o1000
	}
	a.uid, a.gid = ownerOf(info)
	return a
}

// plain returns the attributes that are the same in every checkout.
func (e entry) plain() attributes {
	if e.dir || e.executable {
		return attributes{mode: 0o755}
	}
	return attributes{mode: 0o644}
}

// stated returns the mode and the owner that the nearest entries of x-skep.files give a path. Each may be nil.
func (p *Plan) stated(name string) (mode, uid, gid *uint32) {
	for _, at := range append([]string{name}, parents(name)...) {
		e := p.stack.Files[at]
		mode, uid, gid = cmp.Or(mode, e.Mode), cmp.Or(uid, e.UID), cmp.Or(gid, e.GID)
	}
	return mode, uid, gid
}

// withStated overrides the attributes of a file with the stated ones. Those who may read a directory or a program may
// also execute it.
func (p *Plan) withStated(e entry, a attributes) attributes {
	mode, uid, gid := p.stated(e.path)
	if mode != nil {
		a.mode = *mode
		if e.dir || e.executable {
			a.mode |= a.mode & 0o444 >> 2
		}
	}
	a.uid, a.gid = cmp.Or(uid, a.uid), cmp.Or(gid, a.gid)
	return a
}
