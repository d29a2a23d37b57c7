package archive

import (
	"io/fs"
	"os"
	"path"

	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/safepath"
)

// containerPath is a file inside a container, at rel below root.
type containerPath struct {
	root *os.File
	rel  string
	// follow is set when a last symbolic link is to be followed.
	follow bool
	// standaloneVolume is set when root is a volume outside its container. A link that leaves the volume cannot be
	// resolved, so it is not followed.
	standaloneVolume bool
}

// maxLookupAttempts is the number of lookup attempts. The kernel may abort a lookup that races with a rename or a
// mount.
const maxLookupAttempts = 100

// open opens what is there without reading it. The kernel keeps every symbolic link
// inside the root, whatever the container does meanwhile.
func (p containerPath) open(more uint64) (*os.File, error) {
	how := &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC | more, Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS}
	if p.standaloneVolume {
		how.Resolve = unix.RESOLVE_BENEATH | unix.RESOLVE_NO_MAGICLINKS
	}
	if !p.follow {
		how.Flags |= unix.O_NOFOLLOW
	}
	fd, err := unix.Openat2(int(p.root.Fd()), p.rel, how)
	for tries := 1; (err == unix.EAGAIN || err == unix.EINTR) && tries < maxLookupAttempts; tries++ {
		fd, err = unix.Openat2(int(p.root.Fd()), p.rel, how)
	}
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), p.rel), nil
}

// proc is a path that opens f once more, for reading.
func proc(f *os.File) string { return safepath.Proc(int(f.Fd())) }

// stat describes what f, at name, is.
func stat(name string, f *os.File) (*container.PathStat, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	st := &container.PathStat{Name: path.Base(name), Size: info.Size(), Mode: info.Mode(), Mtime: info.ModTime()}
	if info.Mode()&fs.ModeSymlink != 0 {
		st.LinkTarget, err = (&safepath.Entry{FD: int(f.Fd()), Path: name}).Readlink()
		if err != nil {
			return nil, err
		}
		if !path.IsAbs(st.LinkTarget) {
			st.LinkTarget = path.Join(path.Dir(path.Clean("/"+name)), st.LinkTarget)
		}
	}
	return st, nil
}
