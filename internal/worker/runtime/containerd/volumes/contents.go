package volumes

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/runtime/docker"
	"github.com/skep-dev/skep/internal/worker/safepath"
)

// lostAndFound is the directory that a new file system has.
const lostAndFound = "lost+found"

// VolumeEmpty implements runtime.VolumeContents.
func (s *Store) VolumeEmpty(_ context.Context, name string) (bool, error) {
	switch v := s.get(name); {
	case v == nil:
		return false, docker.NoSuchVolume(name)
	case v.external():
		return false, nil
	}
	empty, err := isEmpty(s.data(name), lostAndFound)
	if errors.Is(err, fs.ErrNotExist) {
		return false, docker.NoSuchVolume(name)
	}
	return empty, err
}

// WrittenFiles implements runtime.VolumeContents.
func (s *Store) WrittenFiles(ctx context.Context, name string) (files, bytes uint64, _ error) {
	switch v := s.get(name); {
	case v == nil:
		return 0, 0, docker.NoSuchVolume(name)
	case v.external():
		return 0, 0, nil
	}
	// Creating and filling an anonymous volume are the last changes of its directory. That time is by the clock of
	// files.
	dir, err := os.Stat(s.dir(name))
	if err != nil {
		return 0, 0, docker.NoSuchVolume(name)
	}
	_ = safepath.Walk(ctx, s.data(name), func(e *safepath.Entry) error { // it fails if the volume has just been deleted
		if e.Is(unix.S_IFREG) {
			if size, written := writtenAfter(e.FD, dir.ModTime()); written {
				files, bytes = files+1, bytes+size
			}
		}
		return nil
	})
	return files, bytes, ctx.Err()
}

// writtenAfter returns the size of a file, and whether it was created or modified after a time. A copy may have an old
// modification time, and a change of the owner or the SELinux label is not a modification.
func writtenAfter(fd int, since time.Time) (size uint64, _ bool) {
	var st unix.Statx_t
	mask := unix.STATX_SIZE | unix.STATX_BTIME | unix.STATX_CTIME | unix.STATX_MTIME
	if unix.Statx(fd, "", unix.AT_EMPTY_PATH, mask, &st) != nil {
		return 0, false
	}
	after := func(t unix.StatxTimestamp) bool { return time.Unix(t.Sec, int64(t.Nsec)).After(since) }
	return st.Size, after(st.Ctime) && (after(st.Mtime) || st.Mask&unix.STATX_BTIME == 0 || after(st.Btime))
}
