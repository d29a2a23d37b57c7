package treecopy

import (
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"slices"
	"sync"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/volumecall"
)

// Sender is the sender's side of a copy, for one connection. It is safe for concurrent use.
type Sender struct {
	dir   string
	check func() error

	mu         sync.Mutex       // held for a whole round
	out        *volumecall.Conn // takes the round that is being read
	index      index
	buf        []byte
	round      int
	checkpoint Checkpoint
	captured   *os.File // has the next round; may be nil
	failure    error    // set once the index may be wrong
}

// NewSender returns a Sender for a directory. check runs before and after each round, and its error ends the copy.
func NewSender(dir string, check func() error) *Sender {
	return &Sender{dir: dir, check: check, index: index{}, buf: make([]byte, volumecall.BlockSize)}
}

// Serve answers the requests for rounds until the connection ends.
func (s *Sender) Serve(ctx context.Context, conn *volumecall.Conn) error {
	defer s.end()
	listed := index{}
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
			listed[string(m.GetPath())] = last
		case kind == skepv1.TreeMessage_HASH && last != nil && len(m.GetHash()) == hashSize:
			last.setBlock(block{m.GetBlock(), [16]byte(m.GetHash())})
		case kind == skepv1.TreeMessage_ROUND:
			if err := s.sendRound(ctx, conn, listed); err != nil {
				return err
			}
			listed, last = index{}, nil
		case kind != skepv1.TreeMessage_END:
			return model.Errorf(model.Invalid, "unexpected message %s", kind)
		}
	}
}

func (s *Sender) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropCaptured()
	s.failure = model.Errorf(model.Unavailable, "the connection ended")
}

// sendRound sends one round. listed is what the receiver has listed since the last.
func (s *Sender) sendRound(ctx context.Context, conn *volumecall.Conn, listed index) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.Copy(s.index, listed)
	switch {
	case s.failure != nil:
	case s.captured != nil:
		s.failure = s.sendCaptured(conn)
	default:
		s.failure = s.sendChanges(ctx, conn)
	}
	return s.failure
}

func (s *Sender) sendChanges(ctx context.Context, conn *volumecall.Conn) (err error) {
	if err := s.check(); err != nil {
		return err
	}
	s.checkpoint, err = NewCheckpoint(s.dir)
	if err != nil {
		return err
	}
	if err := s.writeChanges(ctx, conn, walk); err != nil {
		return err
	}
	return s.endRound()
}

// A walkFunc visits the entries of a tree in the order of walk.
type walkFunc func(ctx context.Context, dir string, visit func(*file) error) error

// writeChanges begins a round, writes what has changed to out, and updates the index. An entry counts as removed unless
// walkTree visits it, or sets its round.
func (s *Sender) writeChanges(ctx context.Context, out *volumecall.Conn, walkTree walkFunc) error {
	s.out = out
	s.round++
	if err := walkTree(ctx, s.dir, func(f *file) error { return s.sendFile(ctx, f) }); err != nil {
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
		if err := s.out.Queue(&skepv1.TreeMessage{Type: skepv1.TreeMessage_REMOVE, Path: []byte(path)}); err != nil {
			return err
		}
	}
	return s.check()
}

func (s *Sender) endRound() error {
	return s.out.Send(&skepv1.TreeMessage{Type: skepv1.TreeMessage_END, Hash: s.index.digest()})
}

// sendFile sends what has changed about one file.
func (s *Sender) sendFile(ctx context.Context, f *file) error {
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
		return s.out.Queue(&skepv1.TreeMessage{Type: skepv1.TreeMessage_ENTRY, Path: []byte(f.Path), Attributes: attrs, Replace: replace})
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
func (s *Sender) sendBlocks(ctx context.Context, f *file, e *entry, begin func() error) error {
	send := func(number uint64, extents []uint32) error {
		if err := begin(); err != nil {
			return err
		}
		return s.out.Queue(&skepv1.TreeMessage{Type: skepv1.TreeMessage_BLOCK, Block: number, Extents: extents}, parts(s.buf, extents)...)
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
	err := f.readBlocks(ctx, 0, s.buf, func(b block, extents []uint32) error {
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
