package servicecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/moby/moby/client"
	"golang.org/x/term"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/commandstream"
)

// This file has what `skep exec` and `skep run` do with their standard input and their terminal.

var errNoTerminal = errors.New("the input is not a terminal: leave -t out")

// guardInput calls run, and fails if standard input has data that the command does not get. It does not forward that by
// default, because it may be the rest of a script or the input of a loop.
func guardInput(a *cmdutil.App, forwards bool, run func() error) error {
	const advice = "add -i to send it to a command, or </dev/null to leave it unread"
	if forwards {
		return run()
	}
	if a.HasInput() {
		return errors.New("standard input has data, so nothing was run: " + advice)
	}
	err := run()
	if !a.HasInput() { // a slow writer has had the time of the command
		return err
	}
	dropped := errors.New("the command has run without the data that has since arrived on standard input: " + advice)
	if err == nil {
		return dropped
	}
	a.Warn(dropped.Error()) // the exit code stays the command's
	return err
}

// sendInput sends the input of a command, if it has any, and its end. It returns only the errors of reading: the output
// shows whether the connection has broken.
func sendInput(conn io.Writer, in io.Reader, hasInput, isTerminal bool) error {
	frames, buf := commandstream.Writer(conn, commandstream.Stdin), make([]byte, 32<<10)
	for hasInput {
		n, err := in.Read(buf)
		if _, unsent := frames.Write(buf[:n]); unsent != nil {
			return nil //nolint:nilerr // the command may have ended first
		}
		if err == io.EOF && !isTerminal { // the input of a terminal ends only if that is gone
			break
		}
		if err != nil {
			return err
		}
	}
	_ = commandstream.End(conn, nil) // the command may have ended first
	return nil
}

// terminalOf returns the stream's terminal, or nil if it is not one.
func terminalOf(stream any) *os.File {
	if f, ok := stream.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		return f
	}
	return nil
}

// resizeFunc sets the size of a command's terminal.
type resizeFunc func(context.Context, client.ConsoleSize) error

// useTerminal hands the user's terminal to a command until restore is called: its size, and with input every key.
func useTerminal(ctx context.Context, a *cmdutil.App, input bool, resize resizeFunc) (restore func(), _ error) {
	screen, stdin := terminalOf(cmdutil.Raw(a.Out)), terminalOf(a.In)
	if stdin == nil || !input {
		return followSize(ctx, screen, resize), nil
	}
	before, err := term.MakeRaw(int(stdin.Fd()))
	if err != nil {
		return nil, fmt.Errorf("prepare the terminal: %w", err)
	}
	stop := followSize(ctx, screen, resize)
	return func() {
		stop()
		_ = term.Restore(int(stdin.Fd()), before) // the terminal may be gone
	}, nil
}

// sizeOf returns the size of a terminal, zero for none.
func sizeOf(screen *os.File) client.ConsoleSize {
	if screen == nil {
		return client.ConsoleSize{}
	}
	width, height, err := term.GetSize(int(screen.Fd()))
	if err != nil || width <= 0 || height <= 0 {
		return client.ConsoleSize{}
	}
	return client.ConsoleSize{Width: uint(width), Height: uint(height)}
}

// followSize propagates terminal resizes to the command until the returned function is called.
func followSize(ctx context.Context, screen *os.File, resize resizeFunc) (stop func()) {
	if screen == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	changes, ignore := resizes()
	done := make(chan struct{})
	go func() {
		defer close(done)
		for sent := sizeOf(screen); ; {
			select {
			case <-ctx.Done():
				return
			case <-changes:
			}
			if size := sizeOf(screen); size != sent {
				// The command may have exited or not started yet; the next resize sends the size again.
				if resize(ctx, size) == nil {
					sent = size
				}
			}
		}
	}()
	return func() {
		ignore()
		cancel()
		<-done
	}
}
