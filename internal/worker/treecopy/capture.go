package treecopy

import (
	"context"
	"errors"
	"io"
	"maps"
	"math"
	"os"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/worker/safepath"
)

// This file lets a Sender read a round at one time, and send it later.

// Unchanged reports whether the receiver is known to have the tree as it is now. It relies on the checkpoint of the last
// round, and reads no file.
func (s *Sender) Unchanged(ctx context.Context) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.checkIdle(); err != nil {
		return false, err
	}
	found := 0
	err := walk(ctx, s.dir, func(f *file) error {
		found++
		e := s.index[f.Path]
		// The stamp of a file's first name covers its hard links.
		if e == nil || f.link != string(e.attrs.GetLink()) || f.link == "" && e.stamp != f.stamp() {
			return errChanged
		}
		return nil
	})
	if errors.Is(err, errChanged) {
		return false, nil
	}
	return found == len(s.index), errors.Join(err, s.check())
}

// Capture reads what has changed since the last round into a temporary file in dir, and leaves reserve bytes free there.
// The next round sends exactly that. Capture makes no checkpoint, and so does not wait for the disk. After an error, all
// later rounds fail.
func (s *Sender) Capture(ctx context.Context, dir string, reserve uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.checkIdle(); err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, "capture")
	if err != nil {
		return err
	}
	s.captured = f
	s.failure = os.Remove(f.Name())
	if s.failure == nil {
		s.failure = s.writeChanges(ctx, volumecall.New(reservingFile{f, reserve}), s.walkChanged)
	}
	return s.failure
}

// walkChanged is a walkFunc for a tree without writers. It leaves out the entries that sendFile would skip, which is
// several times faster than opening each. It visits all files with several names, because any name may be the first now.
func (s *Sender) walkChanged(ctx context.Context, dir string, visit func(*file) error) error {
	changed, err := findChanges(ctx, Tree{Root: dir}, math.MaxInt, func(path string, stat *unix.Stat_t) bool {
		e, hasLinks := s.index[path], stat.Mode&unix.S_IFMT != unix.S_IFDIR && stat.Nlink > 1
		if e == nil || hasLinks || e.stamp != stampOf(stat) {
			return false
		}
		e.round = s.round // no other goroutine has this entry
		return true
	})
	if err != nil {
		return err
	}
	return safepath.WalkPaths(ctx, dir, maps.Keys(changed), withLinks(visit))
}

// checkIdle returns an error unless the sender has sent a round, and all that it has read.
func (s *Sender) checkIdle() error {
	if s.failure == nil && (s.round == 0 || s.captured != nil) {
		return model.Errorf(model.Precondition, "a round must be sent first")
	}
	return s.failure
}

func (s *Sender) sendCaptured(conn *volumecall.Conn) error {
	defer s.dropCaptured()
	if err := s.endRound(); err != nil { // only now, because its digest covers all files, and would lengthen a pause
		return err
	}
	if _, err := s.captured.Seek(0, io.SeekStart); err != nil {
		return err
	}
	return conn.SendRecorded(s.captured)
}

func (s *Sender) dropCaptured() {
	_ = s.captured.Close() // it has no name, and may be nil
	s.captured = nil
}

// Files returns the number of files and directories in the tree, as of the last round.
func (s *Sender) Files() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.index)
}

// BusyFiles returns the sizes of the files that each round must read, because they have changed recently, by path.
func (s *Sender) BusyFiles() map[string]int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	sizes := map[string]int64{}
	for path, e := range s.index {
		if e.kind() == unix.S_IFREG && e.stamp == (stamp{}) {
			sizes[path] = e.attrs.GetSize()
		}
	}
	return sizes
}

// reservingFile is a file whose writes fail when less than reserve bytes are free.
type reservingFile struct {
	*os.File

	reserve uint64
}

func (f reservingFile) Write(p []byte) (int, error) {
	if err := checkReserve(f.File, f.reserve); err != nil {
		return 0, err
	}
	return f.File.Write(p)
}

// checkReserve returns an error of kind Exhausted if the file system of f has less than reserve bytes free, or is about
// to run out of inodes.
func checkReserve(f *os.File, reserve uint64) error {
	const reservedInodes = 20 // one in so many
	var fs unix.Statfs_t
	if reserve == 0 {
		return nil
	}
	if err := unix.Fstatfs(int(f.Fd()), &fs); err != nil {
		return err
	}
	if fs.Bavail*uint64(fs.Bsize) < reserve || fs.Ffree < fs.Files/reservedInodes {
		return model.Errorf(model.Exhausted, "the disk is almost full: free some space")
	}
	return nil
}
