package servicecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/commandstream"
)

// runDebug is like runExec for a command from another image, which runs in a debug container beside the given one.
func runDebug(ctx context.Context, a *cmdutil.App, d *client.Client, container, image string, o client.ExecCreateOptions) error {
	request := commandstream.DebugRequest{
		Image: image, Cmd: o.Cmd, User: o.User, WorkingDir: o.WorkingDir, Env: o.Env, Stdin: o.AttachStdin, Tty: o.TTY,
	}
	if o.TTY {
		request.Size = commandstream.Size(sizeOf(terminalOf(cmdutil.Raw(a.Out))))
	}
	conn, output, err := dialUpgrade(ctx, d, "/containers/"+container+"/debug", request)
	if refused, ok := errors.AsType[*refusal](err); ok && refused.Message == "page not found" {
		return fmt.Errorf("--image needs Skep %s on the manager: upgrade it with `skep nodes upgrade`", feature.NewestVersion)
	}
	if err != nil {
		return fmt.Errorf("run %s from image %s: %w", o.Cmd[0], image, err)
	}
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	context.AfterFunc(ctx, func() { _ = conn.Close() }) // the node then removes the container
	if o.TTY {
		restore, err := useTerminal(ctx, a, o.AttachStdin, func(_ context.Context, size client.ConsoleSize) error {
			return commandstream.Send(conn, commandstream.Resize, commandstream.Size(size))
		})
		if err != nil {
			return err
		}
		defer restore()
	}
	input := commandstream.NewWindow(a.In)
	go func() { // ends with the input or with this process
		if err := sendInput(conn, input, o.AttachStdin, o.TTY); err != nil {
			abort(fmt.Errorf("read standard input: %w", err))
		}
	}()
	code := 0
	err = commandstream.Copy(map[byte]io.Writer{
		commandstream.Stdout: cmdutil.Raw(a.Out), commandstream.Stderr: cmdutil.Raw(a.Err), commandstream.Consumed: input,
		commandstream.Exit: commandstream.Receiver[int](func(sent int) { code = sent }),
	}, output)
	switch {
	case err != nil:
		return fmt.Errorf("run %s from image %s: %w", o.Cmd[0], image, cmp.Or(context.Cause(ctx), err))
	case code != 0:
		return cmdutil.ExitError{Code: code}
	}
	return nil
}
