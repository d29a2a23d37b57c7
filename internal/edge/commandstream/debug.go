package commandstream

import (
	"encoding/json"
	"io"
)

// The kinds of frames that only debug containers use. Each holds one JSON value.
const (
	// Resize has a Size. The client may also send it after the end of its input.
	Resize byte = 5
	// Exit has the exit code, and precedes the last frame.
	Exit byte = 6
	// Consumed acknowledges one frame of input, and has its length.
	Consumed byte = 7
)

// DebugRequest asks for a debug container: a command from another image, beside a task.
type DebugRequest struct {
	Image string
	// Cmd is the whole command. The image's entrypoint is not used.
	Cmd []string
	// User is a user of the task's image; empty for the task's own.
	User       string
	WorkingDir string
	Env        []string
	Stdin, Tty bool
	Size       Size
}

// Size is the size of a terminal, in characters; zero if it is unknown.
type Size struct{ Height, Width uint }

// Send sends a value as one frame.
func Send(w io.Writer, kind byte, value any) error {
	return json.NewEncoder(Writer(w, kind)).Encode(value)
}

// Receiver is a writer for Copy that is called with the value of each frame.
type Receiver[T any] func(T)

// Write implements [io.Writer].
func (receive Receiver[T]) Write(p []byte) (int, error) {
	var value T
	if err := json.Unmarshal(p, &value); err != nil {
		return 0, err
	}
	receive(value)
	return len(p), nil
}
