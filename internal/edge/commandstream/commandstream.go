// Package commandstream is the protocol between `skep run` or `skep exec --image` and the node of its command. It has
// the frames of Docker's multiplexed streams in both directions, and a last frame, so that neither side takes a broken
// connection for the end of the data. The package keeps no state.
package commandstream

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
)

// The kinds of frames. A frame is its kind, three zero bytes, a length in four bytes big-endian, and so many bytes.
const (
	Stdin  byte = 0
	Stdout byte = 1
	Stderr byte = 2
	// failure has the text of an error, and end no data. Either is the last frame.
	failure byte = 3
	end     byte = 4
)

const (
	headerSize = 8
	maxFailure = 4 << 10
)

// ErrBroken means that a connection has ended before its last frame.
var ErrBroken = errors.New("the connection was lost")

// Writer returns a writer that sends each write to w as one frame, in one call.
func Writer(w io.Writer, kind byte) io.Writer { return &writer{w: w, kind: kind} }

type writer struct {
	w     io.Writer
	kind  byte
	frame []byte // reused by each write
}

// Write implements [io.Writer].
func (w *writer) Write(p []byte) (int, error) {
	w.frame = binary.BigEndian.AppendUint32(append(w.frame[:0], w.kind, 0, 0, 0), uint32(len(p)))
	w.frame = append(w.frame, p...)
	if _, err := w.w.Write(w.frame); err != nil {
		return 0, err
	}
	return len(p), nil
}

// End sends the last frame. The other side's Copy returns cause, or nil if all data has been sent.
func End(w io.Writer, cause error) error {
	kind, text := end, ""
	if cause != nil {
		kind, text = failure, cause.Error()
	}
	_, err := Writer(w, kind).Write([]byte(text))
	return err
}

// Copy writes the data of each frame to the writer of its kind. It returns nil only if it has copied all that was sent.
func Copy(to map[byte]io.Writer, from io.Reader) error {
	buf := make([]byte, 32<<10)
	for {
		if _, err := io.ReadFull(from, buf[:headerSize]); err != nil {
			return broken(err)
		}
		kind, size := buf[0], int64(binary.BigEndian.Uint32(buf[4:]))
		switch {
		case kind == end && size == 0:
			return nil
		case kind == failure:
			text, _ := io.ReadAll(io.LimitReader(from, min(size, maxFailure))) // a part of it is still the cause
			return errors.New(strings.TrimSpace(string(text)))
		case to[kind] == nil:
			return fmt.Errorf("%w: it has sent a frame of the unknown kind %d", ErrBroken, kind)
		}
		for size > 0 {
			data := buf[:min(size, int64(len(buf)))]
			if _, err := io.ReadFull(from, data); err != nil {
				return broken(err)
			}
			if _, err := to[kind].Write(data); err != nil {
				return err
			}
			size -= int64(len(data))
		}
	}
}

func broken(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return ErrBroken
	}
	return fmt.Errorf("%w: %w", ErrBroken, err)
}
