package treecopy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/volumecall"
)

// Hooks tell the owner of a copy when it changes. Both are required, and their errors end the copy.
type Hooks struct {
	// Begin is called before the first change of a round.
	Begin func() error
	// Complete is called when a round is verified and on disk. Any goroutine may call manifest until the next Begin returns.
	Complete func(manifest ManifestFunc) error
}

// Receive serves the receiver's side of a copy into dir until the connection ends. The directory must exist, and have no
// other writer. It fails with an error of kind Exhausted when less than reserve bytes are free.
func Receive(ctx context.Context, conn *volumecall.Conn, dir string, reserve uint64, hooks Hooks) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	w := &writer{root: root, reserve: reserve, index: index{}, buf: make([]byte, volumecall.BlockSize), touched: map[string]bool{}}
	defer w.close()
	if err := w.list(ctx, conn); err != nil {
		return err
	}
	for changing := false; ; {
		m := new(skepv1.TreeMessage)
		if err := conn.Receive(m); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if !changing {
			if err := hooks.Begin(); err != nil {
				return err
			}
		}
		changing = m.GetType() != skepv1.TreeMessage_END
		if changing {
			err = w.apply(conn, m)
		} else {
			err = w.endRound(ctx)
			if err == nil {
				err = hooks.Complete(w.index.manifest)
			}
			if err == nil {
				err = conn.Send(&skepv1.TreeMessage{Type: skepv1.TreeMessage_END, Hash: w.index.digest()})
			}
		}
		if err != nil {
			return err
		}
	}
}

// list builds the index from the disk, and sends it.
func (w *writer) list(ctx context.Context, conn *volumecall.Conn) error {
	err := walk(ctx, w.root.Name(), func(f *file) error {
		attrs, err := f.attributes()
		if err != nil {
			return err
		}
		e := &entry{attrs: attrs}
		w.index[f.Path] = e
		err = conn.Queue(&skepv1.TreeMessage{Type: skepv1.TreeMessage_ENTRY, Path: []byte(f.Path), Attributes: attrs})
		if err != nil || e.kind() != unix.S_IFREG {
			return err
		}
		return f.readBlocks(ctx, 0, w.buf, func(b block, _ []uint32) error {
			e.blocks = append(e.blocks, b)
			return conn.Queue(&skepv1.TreeMessage{Type: skepv1.TreeMessage_HASH, Block: b.number, Hash: b.hash[:]})
		})
	})
	if err != nil {
		return err
	}
	return conn.Send(&skepv1.TreeMessage{Type: skepv1.TreeMessage_END})
}

func (w *writer) apply(conn *volumecall.Conn, m *skepv1.TreeMessage) error {
	if m.GetType() == skepv1.TreeMessage_BLOCK {
		return w.writeBlock(conn, m)
	}
	if err := w.finishFile(); err != nil {
		return err
	}
	var err error
	switch m.GetType() {
	case skepv1.TreeMessage_ENTRY:
		err = w.put(string(m.GetPath()), m.GetAttributes(), m.GetReplace())
	case skepv1.TreeMessage_REMOVE:
		err = w.remove(string(m.GetPath()))
	default:
		return model.Errorf(model.Invalid, "unexpected message %s", m.GetType())
	}
	if err != nil {
		return fmt.Errorf("write %q: %w", m.GetPath(), err)
	}
	return nil
}

// endRound completes the directories, writes everything to disk, and compares the disk with the index.
func (w *writer) endRound(ctx context.Context) error {
	if err := errors.Join(w.finishFile(), w.finishDirectories(), Sync(w.root.Name())); err != nil {
		return err
	}
	found := 0
	err := walk(ctx, w.root.Name(), func(f *file) error {
		found++
		e := w.index[f.Path]
		if e == nil {
			return fmt.Errorf("verify the copy: %q should not exist", f.Path)
		}
		if e.stamp == f.stamp() {
			return nil
		}
		attrs, err := f.attributes()
		if err == nil && !e.matches(attrs) {
			err = fmt.Errorf("verify the copy: the file system stored %q as (%s), not (%s)", f.Path, describe(attrs), describe(e.attrs))
		}
		e.stamp = f.stamp()
		return err
	})
	if err == nil && found != len(w.index) {
		err = fmt.Errorf("verify the copy: it has %d files, not %d", found, len(w.index))
	}
	return err
}
