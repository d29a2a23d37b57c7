// Package volumecall frames the messages that the leader exchanges with a node's volumes through a tunnel. The protocol
// is described in api/proto/skep/v1/volumecalls.proto.
package volumecall

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"net"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
)

// Handler is the name of the tunnel handler that serves volume calls.
const Handler = "volumes"

// BlockSize is the unit in which files are compared and copied.
const BlockSize = 1 << 20

// bufferSize fills one frame of a tunnel.
const bufferSize = 32<<10 - 64

// Conn is one end of a call. It is not safe for concurrent use.
type Conn struct {
	in  *bufio.Reader
	out *bufio.Writer
	io.Closer
}

// New returns a Conn on a stream.
func New(stream io.ReadWriteCloser) *Conn {
	return &Conn{bufio.NewReaderSize(stream, bufferSize), bufio.NewWriterSize(stream, bufferSize), stream}
}

// Queue buffers a message and the data that follows it.
func (c *Conn) Queue(m proto.Message, data ...[]byte) error {
	_, err := protodelim.MarshalTo(c.out, m)
	for i := 0; err == nil && i < len(data); i++ {
		_, err = c.out.Write(data[i])
	}
	return c.explain(err)
}

// Send sends a message, and all that are queued.
func (c *Conn) Send(m proto.Message) error {
	if err := c.Queue(m); err != nil {
		return err
	}
	return c.explain(c.out.Flush())
}

// SendRecorded sends what another Conn has written to a file.
func (c *Conn) SendRecorded(recorded io.Reader) error {
	if _, err := io.Copy(c.out, recorded); err != nil {
		return c.explain(err)
	}
	return c.explain(c.out.Flush())
}

// explain replaces the error of a write to a closed tunnel with the error of the other end.
func (c *Conn) explain(err error) error {
	if errors.Is(err, io.ErrClosedPipe) {
		_, err = io.Copy(io.Discard, c.in)
		return ended(cmp.Or(err, io.EOF))
	}
	return err
}

// Receive reads a message. The end of the stream is an error of kind Unavailable that wraps [io.EOF].
func (c *Conn) Receive(m proto.Message) error {
	return ended(protodelim.UnmarshalFrom(c.in, m))
}

// ReceiveReply reads a reply. If the call fails, its error has the output that the node has reported, as a
// [reason.Reason].
func (c *Conn) ReceiveReply(reply *skepv1.VolumeReply) error {
	if err := c.Receive(reply); err != nil || reply.GetOutput() == "" {
		return err
	}
	why := reason.Reason{Output: reply.GetOutput()}
	return reason.Wrap(cmp.Or(c.Receive(reply), model.Errorf(model.Internal, "unexpected reply")), why)
}

// ReceiveData reads the data that follows a message.
func (c *Conn) ReceiveData(p []byte) error {
	_, err := io.ReadFull(c.in, p)
	return ended(err)
}

func ended(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return model.Wrap(model.Unavailable, err, "the connection ended")
	}
	return err
}

// Dialer opens a tunnel to the Handler of a node. The tunnel ends with ctx.
type Dialer func(ctx context.Context, nodeID string) (io.ReadWriteCloser, error)

// Open sends a call to a node, and returns the connection for the rest of the exchange.
func (dial Dialer) Open(ctx context.Context, nodeID string, call *skepv1.VolumeCall) (*Conn, error) {
	stream, err := dial(ctx, nodeID)
	if err != nil {
		return nil, err
	}
	c := New(stream)
	if err := c.Send(call); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// Call sends a call to a node, and returns its reply.
func (dial Dialer) Call(ctx context.Context, nodeID string, call *skepv1.VolumeCall) (*skepv1.VolumeReply, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c, err := dial.Open(ctx, nodeID, call)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }() // the reply has been read
	reply := new(skepv1.VolumeReply)
	return reply, c.ReceiveReply(reply)
}

// DataSize returns the number of bytes that follow a message, or an error if its extents are invalid.
func DataSize(m *skepv1.TreeMessage) (int, error) {
	size, end, extents := 0, uint64(0), m.GetExtents()
	for ; len(extents) >= 2 && uint64(extents[0]) >= end; extents = extents[2:] {
		size, end = size+int(extents[1]), uint64(extents[0])+uint64(extents[1])
	}
	if len(extents) > 0 || end > BlockSize {
		return 0, model.Errorf(model.Invalid, "block %d has invalid extents", m.GetBlock())
	}
	return size, nil
}

// Transient reports whether a call failed because a node or the leader went away, and may be repeated.
func Transient(err error) bool {
	return model.KindOf(err) == model.Unavailable || errors.Is(err, context.Canceled) || errors.Is(err, net.ErrClosed)
}
