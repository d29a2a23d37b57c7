package treecopy

import (
	"context"
	"errors"
	"io"
	"slices"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/volumecall"
)

// Send serves the sender's side of a copy of dir until the connection ends. check runs before and after each round, and
// its error ends the copy.
func Send(ctx context.Context, conn *volumecall.Conn, dir string, check func() error) error {
	s := &sender{conn: conn, index: index{}, buf: make([]byte, volumecall.BlockSize)}
	var last *entry
	for {
		m := new(skepv1.TreeMessage)
		if err := conn.Receive(m); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		switch kind := m.GetType(); {
		case kind == skepv1.TreeMessage_ENTRY:
			last = &entry{attrs: m.GetAttributes()}
			s.index[string(m.GetPath())] = last
		case kind == skepv1.TreeMessage_HASH && last != nil && len(m.GetHash()) == len(block{}.hash):
			last.setBlock(block{m.GetBlock(), [16]byte(m.GetHash())})
		case kind == skepv1.TreeMessage_ROUND:
			if err := s.sendRound(ctx, dir, check); err != nil {
				return err
			}
		case kind != skepv1.TreeMessage_END:
			return model.Errorf(model.Invalid, "unexpected message %s", kind)
		}
	}
}

type sender struct {
	conn       *volumecall.Conn
	index      index
	buf        []byte
	round      int
	checkpoint Checkpoint
}

func (s *sender) sendRound(ctx context.Context, dir string, check func() error) (err error) {
	if err := check(); err != nil {
		return err
	}
	if s.checkpoint, err = NewCheckpoint(dir); err != nil {
		return err
	}
	s.round++
	if err := walk(ctx, dir, func(f *file) error { return s.sendFile(ctx, f) }); err != nil {
		return err
	}
	var gone []string
	for path, e := range s.index {
		if e.round != s.round {
			gone = append(gone, path)
		}
	}
	slices.Sort(gone)
	for _, path := range slices.Backward(gone) { // a directory after its entries
		delete(s.index, path)
		if err := s.conn.Queue(&skepv1.TreeMessage{Type: skepv1.TreeMessage_REMOVE, Path: []byte(path)}); err != nil {
			return err
		}
	}
	if err := check(); err != nil {
		return err
	}
	return s.conn.Send(&skepv1.TreeMessage{Type: skepv1.TreeMessage_END, Hash: s.index.digest()})
}

// sendFile sends what has changed about one file.
func (s *sender) sendFile(ctx context.Context, f *file) error {
	e := s.index[f.Path]
	if e != nil && e.stamp == f.stamp() && f.link == "" {
		e.round = s.round
		return nil
	}
	attrs, err := f.attributes()
	if err != nil {
		return err
	}
	kind := attrs.GetMode() & unix.S_IFMT
	// A hard link is always sent, since the file that it names may have been replaced.
	changed := e == nil || f.link != "" || !proto.Equal(e.attrs, attrs)
	replace := changed && (e.kind() != kind || kind != unix.S_IFREG && kind != unix.S_IFDIR)
	if replace {
		e = new(entry)
		s.index[f.Path] = e
	}
	e.round = s.round
	e.setAttributes(attrs)
	begun := false
	begin := func() error {
		if begun {
			return nil
		}
		begun = true
		return s.conn.Queue(&skepv1.TreeMessage{Type: skepv1.TreeMessage_ENTRY, Path: []byte(f.Path), Attributes: attrs, Replace: replace})
	}
	if changed {
		err = begin()
	}
	if err == nil && kind == unix.S_IFREG {
		err = s.sendBlocks(ctx, f, e, begin)
	}
	if f.link == "" && s.checkpoint.settled(f) {
		e.stamp = f.stamp()
	}
	return err
}

// sendBlocks sends the blocks that differ from those of the entry, after a call of begin.
func (s *sender) sendBlocks(ctx context.Context, f *file, e *entry, begin func() error) error {
	send := func(number uint64, extents []uint32) error {
		if err := begin(); err != nil {
			return err
		}
		return s.conn.Queue(&skepv1.TreeMessage{Type: skepv1.TreeMessage_BLOCK, Block: number, Extents: extents}, parts(s.buf, extents)...)
	}
	old := e.blocks
	e.blocks = make([]block, 0, len(old))
	holesBefore := func(number uint64) error {
		for ; len(old) > 0 && old[0].number < number; old = old[1:] {
			if err := send(old[0].number, nil); err != nil {
				return err
			}
		}
		return nil
	}
	err := f.readBlocks(ctx, s.buf, func(b block, extents []uint32) error {
		if err := holesBefore(b.number); err != nil {
			return err
		}
		e.blocks = append(e.blocks, b)
		same := len(old) > 0 && old[0] == b
		if len(old) > 0 && old[0].number == b.number {
			old = old[1:]
		}
		if same {
			return nil
		}
		return send(b.number, extents)
	})
	if err != nil {
		return err
	}
	return holesBefore(^uint64(0))
}
