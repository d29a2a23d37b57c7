package runtime

import (
	"context"
	"io"
	"net"
	"time"

	"github.com/moby/moby/api/types/container"
)

// Streams carries bytes in and out of containers.
type Streams interface {
	// Logs writes a container's log until its end, or until ctx ends with Follow.
	Logs(ctx context.Context, id string, opts LogOptions, write func(LogLine) error) error
	// Attach connects streams to the container's main process until it ends, its
	// output ends or ctx does. It may be called before Start.
	Attach(ctx context.Context, id string, io Stdio) error
	// Resize sets the size of a container's terminal, in characters.
	Resize(ctx context.Context, id string, width, height uint32) error
	// ExecCreate prepares a command in a running container and returns its id.
	ExecCreate(ctx context.Context, id string, config *container.ExecCreateRequest) (execID string, err error)
	// ExecStart runs a prepared command; with a zero Stdio it returns at once (detached),
	// else when the command has ended and its output was written.
	ExecStart(ctx context.Context, execID string, io Stdio) error
	// ExecInspect returns the state of a command.
	ExecInspect(ctx context.Context, execID string) (*container.ExecInspectResponse, error)
}

// AttachWaiter holds back the start of a container for a client.
type AttachWaiter interface {
	// AwaitAttach returns once a call of Attach waits for the start of a container, or when ctx ends.
	AwaitAttach(ctx context.Context, id string) error
}

// PortDialer connects to the ports of containers.
type PortDialer interface {
	// DialPort connects to a TCP port from inside a running container: on loopback, or else on one of its addresses.
	DialPort(ctx context.Context, id string, port uint16) (net.Conn, error)
}

// ExecController acts on an exec that has started.
type ExecController interface {
	// ExecResize sets the size of its terminal.
	ExecResize(ctx context.Context, execID string, width, height uint32) error
	// ExecKill kills its process, unless that has ended.
	ExecKill(ctx context.Context, execID string) error
}

// Stdio is one set of streams. Nil members are not connected.
type Stdio struct {
	Stdin  io.Reader
	Stdout io.Writer
	Stderr io.Writer
	// Logs first replays the log (attach only).
	Logs bool
	// Whole makes an exec fail if its output was cut off after it had exited.
	Whole bool
}

// LogOptions selects lines of a log.
type LogOptions struct {
	Stdout, Stderr bool
	Follow         bool
	// Since and Until bound the lines; zero means unbounded.
	Since, Until time.Time
	// Tail is the number of last lines to begin with, before selecting streams; negative means all.
	Tail int
	// From is the place to begin at, instead of Tail; the zero value is the log's beginning.
	From LogPlace
}

// LogPlace is how far a log was read.
type LogPlace struct {
	// File names one of the log's files.
	File   string
	Offset int64
}

// LogLine is one line as a container wrote it, with its newline if it had one.
type LogLine struct {
	Time time.Time
	// Stderr is false for standard output.
	Stderr bool
	// Partial is set when the line was cut at 16 KiB and goes on in the next.
	Partial bool
	Data    []byte
	// Attrs are the attributes that the container's log options add to each line; usually nil.
	Attrs map[string]string
	// Place is the position after the line.
	Place LogPlace
}
