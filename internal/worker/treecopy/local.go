package treecopy

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"sync"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/volumecall"
)

// Local is a copy between two directories of this host. It is not safe for concurrent use.
type Local struct {
	sender *Sender
	// control sends to the sender, and receives from the receiver. The sender's messages go directly to the receiver.
	control *volumecall.Conn
	listed  bool
	stop    func(cause error)
	ended   context.Context //nolint:containedctx // its cause is why the copy has ended
	sides   sync.WaitGroup
}

// stream joins the ends of two pipes.
type stream struct {
	*io.PipeReader
	*io.PipeWriter
}

func (stream) Close() error { return nil } // Local.stop closes the pipes

// NewLocal begins a copy into a directory that exists, and that may hold an earlier copy. It fails when less than reserve
// bytes are free there. The caller must call Close.
func NewLocal(from, to string, reserve uint64) *Local {
	ctx, cancel := context.WithCancelCause(context.Background()) //nolint:forbidigo // it outlives the requests for its rounds
	requests, request := io.Pipe()
	changes, change := io.Pipe()
	replies, reply := io.Pipe()
	l := &Local{sender: NewSender(from, func() error { return nil }), control: volumecall.New(stream{replies, request}), ended: ctx}
	l.stop = func(cause error) {
		cancel(cause)
		for _, r := range []*io.PipeReader{requests, changes, replies} {
			_ = r.CloseWithError(context.Canceled) // it always returns nil
		}
		for _, w := range []*io.PipeWriter{request, change, reply} {
			_ = w.CloseWithError(context.Canceled)
		}
	}
	hooks := Hooks{Begin: func() error { return nil }, Complete: func(ManifestFunc) error { return nil }}
	l.sides.Go(func() { l.stop(l.sender.Serve(ctx, volumecall.New(stream{requests, change}))) })
	l.sides.Go(func() { l.stop(Receive(ctx, volumecall.New(stream{changes, reply}), to, reserve, hooks)) })
	return l
}

// Round copies what has changed, and returns when that is verified and on disk. After an error, the copy has ended.
func (l *Local) Round(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { l.stop(ctx.Err()) })()
	if err := l.round(); err != nil {
		l.stop(err)
		return cmp.Or(context.Cause(l.ended), err)
	}
	return nil
}

func (l *Local) round() error {
	m := new(skepv1.TreeMessage)
	for !l.listed { // pass on what the receiver already has
		if err := l.control.Receive(m); err != nil {
			return err
		}
		if err := l.control.Queue(m); err != nil {
			return err
		}
		l.listed = m.GetType() == skepv1.TreeMessage_END
	}
	if err := l.control.Send(&skepv1.TreeMessage{Type: skepv1.TreeMessage_ROUND}); err != nil {
		return err
	}
	if err := l.control.Receive(m); err != nil {
		return err
	}
	l.sender.mu.Lock()
	defer l.sender.mu.Unlock()
	if !bytes.Equal(m.GetHash(), l.sender.index.digest()) {
		return model.Errorf(model.Internal, "the copy differs from its source")
	}
	return nil
}

// Close ends the copy, and returns when nothing writes to it any more.
func (l *Local) Close() {
	l.stop(context.Canceled)
	l.sides.Wait()
}
