package images

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/opencontainers/go-digest"
)

// treeState summarizes the files below a directory. bytes and inodes are counted as for the usage of a snapshot.
type treeState struct {
	bytes, inodes int64
	// changed is when a file was last changed, in Unix nanoseconds.
	changed int64
}

// String returns the form in which a state is stored.
func (s treeState) String() string { return fmt.Sprintf("%d,%d,%d", s.bytes, s.inodes, s.changed) }

func readTreeState(ctx context.Context, dir string) (state treeState, _ error) {
	linked := map[uint64]bool{}
	err := filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		st := info.Sys().(*syscall.Stat_t)
		if linked[st.Ino] {
			return nil
		}
		state.bytes, state.inodes = state.bytes+st.Blocks*512, state.inodes+1
		if !info.IsDir() {
			state.changed = max(state.changed, st.Ctim.Nano())
			if st.Nlink > 1 {
				linked[st.Ino] = true
			}
		}
		return ctx.Err()
	})
	return state, err
}

// restoreTree moves the files below intact that are missing or different below damaged there, and returns their number. It
// follows no symbolic link. The other files stay in place, because running containers use them.
func restoreTree(ctx context.Context, intact, damaged string) (restored int, _ error) {
	err := filepath.WalkDir(intact, func(from string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		to := damaged + strings.TrimPrefix(from, intact)
		old, err := os.Lstat(to)
		sameType := err == nil && old.Mode().Type() == entry.Type()
		if sameType && sameContent(from, to, entry.Type()) {
			return ctx.Err()
		}
		if !sameType {
			if err := os.RemoveAll(to); err != nil { //nolint:gosec // no container can write to a layer
				return err
			}
		}
		if err := os.Rename(from, to); err != nil { //nolint:gosec // no container can write to a layer
			return err
		}
		restored++
		if entry.IsDir() {
			return fs.SkipDir
		}
		return nil
	})
	return restored, err
}

// sameContent reports whether two files of a type can be read, and have the same data or link target.
func sameContent(a, b string, kind fs.FileMode) bool {
	read := fileDigest
	if kind == fs.ModeSymlink {
		read = os.Readlink
	} else if !kind.IsRegular() {
		return true
	}
	x, errX := read(a)
	y, errY := read(b)
	return errors.Join(errX, errY) == nil && x == y
}

func fileDigest(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	sum, err := digest.FromReader(f)
	return sum.String(), errors.Join(err, f.Close())
}
