package commandstream

import (
	"bytes"
	"context"
	"errors"
	"io"
)

// This file has the flow control for the input of debug containers. The end of a connection arrives behind its data, so
// a node notices a lost client only if it keeps reading while the command does not.

// windowFrames is how many frames of input, of up to 32 KiB each, may be unacknowledged. The client then waits.
const windowFrames = 32

// Window is the client's side. It reads the input, and is the writer for the frames of the kind Consumed.
type Window struct {
	input       io.Reader
	outstanding chan struct{}
}

// NewWindow returns a Window whose caller sends the data of each read as one frame.
func NewWindow(input io.Reader) *Window {
	return &Window{input: input, outstanding: make(chan struct{}, windowFrames)}
}

// Read implements [io.Reader]. It blocks while the window is full.
func (w *Window) Read(p []byte) (int, error) {
	n, err := w.input.Read(p)
	if n > 0 {
		w.outstanding <- struct{}{}
	}
	return n, err
}

// Write takes one acknowledgement.
func (w *Window) Write(p []byte) (int, error) {
	select {
	case <-w.outstanding:
	default:
	}
	return len(p), nil
}

// Queue is the node's side: a writer for the frames of input that never blocks.
type Queue chan []byte

// NewQueue returns an empty Queue.
func NewQueue() Queue { return make(Queue, windowFrames) }

// Write implements [io.Writer]. It fails if the client exceeds its window.
func (q Queue) Write(p []byte) (int, error) {
	select {
	case q <- bytes.Clone(p):
		return len(p), nil
	default:
		return 0, errors.New("the client has sent more input than its window allows")
	}
}

// Deliver writes the input to a command and acknowledges it, until ctx ends or a write fails. It closes command only if
// the queue was closed, which means that the input is complete.
func (q Queue) Deliver(ctx context.Context, command io.WriteCloser, client io.Writer) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case data, ok := <-q:
			if !ok {
				return command.Close()
			}
			if _, err := command.Write(data); err != nil {
				return err
			}
			if err := Send(client, Consumed, len(data)); err != nil {
				return err
			}
		}
	}
}
