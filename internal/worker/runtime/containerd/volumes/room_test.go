package volumes

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
)

// offFullDisk returns a move whose copy is complete, and a function that fills the disk of its source.
func offFullDisk(t *testing.T) (*transfer, func()) {
	t.Helper()
	inMemory(t)
	from := &node{root: t.TempDir()}
	mountDisk(t, from.root, "size=20m")
	from.open(t)
	tr := newTransfer(t, move, 1, from, newNode(t), "old ", "old ")
	succeed(t, tr.fill(t.Context()))
	return tr, func() {
		f, err := os.CreateTemp(from.root, "")
		succeed(t, err)
		if _, err := f.Write(make([]byte, 20<<20)); !errors.Is(err, unix.ENOSPC) {
			t.Fatalf("the disk is not full: %v", err)
		}
		succeed(t, f.Close())
	}
}

// Other tasks take all space that becomes free.
func TestMoveOffFullDisk(t *testing.T) {
	for _, switched := range []bool{true, false} {
		tr, fill := offFullDisk(t)
		fill()
		succeed(t, tr.from.ReserveVolumes(t.Context(), tr.VolumeTransfer))
		succeed(t, os.Rename(filepath.Join(tr.from.cfg.Dir, ballastFile), filepath.Join(tr.from.root, "ballast")))
		fill()
		succeed(t, tr.lock(t.Context())) // without the ballast
		succeed(t, os.Rename(filepath.Join(tr.from.root, "ballast"), filepath.Join(tr.from.cfg.Dir, ballastFile)))
		if !switched {
			succeed(t, tr.undo(t.Context()))
			tr.wantOn(t, tr.from, false)
			continue
		}
		succeed(t, errors.Join(tr.install(t.Context()), tr.retire(t.Context()), tr.purge(t.Context())))
		tr.wantOn(t, tr.to, true)
	}
}

func TestFullDiskWithoutBallastFailsEarly(t *testing.T) {
	tr, fill := offFullDisk(t)
	succeed(t, os.Remove(filepath.Join(tr.from.cfg.Dir, ballastFile)))
	fill()
	wantKind(t, "the reservation", tr.from.ReserveVolumes(t.Context(), tr.VolumeTransfer), model.Exhausted)
	tr.wantOn(t, tr.from, false)
}
