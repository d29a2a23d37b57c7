package volumes

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/runtime"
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
func (s *Store) WrittenFiles(ctx context.Context, name string) (runtime.Written, error) {
	switch v := s.get(name); {
	case v == nil:
		return runtime.Written{}, docker.NoSuchVolume(name)
	case v.external():
		return runtime.Written{}, nil
	}
	if o, isImplicit := s.originOf(name); isImplicit {
		return writtenSince(ctx, s.data(name), o.listing)
	}
	// Creating and filling an anonymous volume are the last changes of its directory. That time is by the clock of
	// files.
	dir, err := os.Stat(s.dir(name))
	if err != nil {
		return runtime.Written{}, docker.NoSuchVolume(name)
	}
	var tally Tally
	_ = safepath.Walk(ctx, s.data(name), func(e *safepath.Entry) error { // it fails if the volume has just been deleted
		if e.Is(unix.S_IFREG) && writtenAfter(e.FD, dir.ModTime()) {
			tally.Add(e)
		}
		return nil
	})
	return tally.Written, ctx.Err()
}

// writtenSince describes the files of a directory that are newer than the listing that it began with. If it differs only
// in other ways, as when a program has unpacked an archive, all its files count.
func writtenSince(ctx context.Context, dir string, began listing) (runtime.Written, error) {
	var newer, all Tally
	now, err := list(ctx, dir, func(e *safepath.Entry) error {
		if began.predates(e) {
			newer.Add(e)
		}
		all.Add(e)
		return nil
	})
	if err == nil && newer.Files == 0 && now.Digest != began.Digest {
		return all.Written, nil
	}
	return newer.Written, err
}

// writtenAfter reports whether a file was created or modified after a time. A copy may have an old
// modification time, and a change of the owner or the SELinux label is not a modification.
func writtenAfter(fd int, since time.Time) bool {
	var st unix.Statx_t
	mask := unix.STATX_BTIME | unix.STATX_CTIME | unix.STATX_MTIME
	if unix.Statx(fd, "", unix.AT_EMPTY_PATH, mask, &st) != nil {
		return false
	}
	after := func(t unix.StatxTimestamp) bool { return time.Unix(t.Sec, int64(t.Nsec)).After(since) }
	return after(st.Ctime) && (after(st.Mtime) || st.Mask&unix.STATX_BTIME == 0 || after(st.Btime))
}
