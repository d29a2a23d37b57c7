package volumepeer

import (
	"errors"
	"io"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// frameSize is the most data in a frame. With its framing, it fits gRPC's buffers of 32 KB.
const frameSize = 32<<10 - 64

// frames is either end of a Push.
type frames interface {
	Send(frame *skepv1.VolumeFrame) error
	Recv() (*skepv1.VolumeFrame, error)
}

// stream is an [io.ReadWriteCloser] on frames. The owner of those ends them.
type stream struct {
	frames frames
	rest   []byte
}

func (s *stream) Read(p []byte) (int, error) {
	for len(s.rest) == 0 {
		frame, err := s.frames.Recv()
		if errors.Is(err, io.EOF) {
			return 0, io.EOF
		}
		if err != nil {
			return 0, wire.FromStream(err)
		}
		s.rest = frame.GetData()
	}
	n := copy(p, s.rest)
	s.rest = s.rest[n:]
	return n, nil
}

func (s *stream) Write(p []byte) (n int, _ error) {
	for part := range slices.Chunk(p, frameSize) {
		if err := s.frames.Send(&skepv1.VolumeFrame{Data: part}); errors.Is(err, io.EOF) { // Read returns the reason
			return n, io.ErrClosedPipe
		} else if err != nil {
			return n, wire.FromStream(err)
		}
		n += len(part)
	}
	return n, nil
}

func (*stream) Close() error { return nil }
