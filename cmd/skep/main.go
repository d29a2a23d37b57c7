// Command skep is both a swarm node (`skep daemon`) and the CLI that starts, manages and
// inspects a swarm. It only wires package cli to the process (streams, environment,
// signals and exit code) and to package node, which is the daemon.
//
// On other systems than Linux, or with the build tag client, it is only the CLI.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/edge/cli"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func main() { os.Exit(run()) }

// run returns the exit code: 0 for success, 1 for an error, 130 after a
// signal; only the daemon is meant to end by one.
func run() int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if ran, err := runKeeper(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "skep: "+err.Error())
		return 1
	} else if ran {
		return 0
	}
	executable, err := os.Executable()
	if err != nil {
		executable = os.Args[0]
	}
	root := cli.New(withNode(cmdutil.Env{
		In: os.Stdin, Out: os.Stdout, Err: os.Stderr,
		Getenv: os.Getenv, Environ: os.Environ, Executable: executable,
		Version: thisBuild().version,
	}))
	root.SetArgs(os.Args[1:])
	command, _, err := root.Find(os.Args[1:]) // before the command runs: both change its flags
	endsItself := err == nil && cmdutil.HandlesShutdown(command)
	ended := make(chan int, 1)
	go func() {
		command, err := root.ExecuteContextC(ctx)
		ended <- exitCode(ctx, command, err)
	}()
	if endsItself {
		return <-ended
	}
	return await(ctx, stop, ended, cmdutil.GraceOf(command))
}

// await returns the exit code of a command, which may be reading or computing and not notice
// a signal: then the process ends without it. A second signal ends the process at once.
func await(ctx context.Context, stop func(), ended <-chan int, grace time.Duration) int {
	terminal, err := term.GetState(int(os.Stdin.Fd()))
	select {
	case code := <-ended:
		return code
	case <-ctx.Done():
	}
	stop() // restore default signal handling
	select {
	case code := <-ended:
		return code
	case <-time.After(grace):
	}
	if err == nil {
		_ = term.Restore(int(os.Stdin.Fd()), terminal) // the command may have disabled echo
	}
	return interrupted
}

// interrupted is the exit code of a command that a signal ended.
const interrupted = 130

func exitCode(ctx context.Context, command *cobra.Command, err error) int {
	var exit cmdutil.ExitError
	switch {
	case err == nil:
		return 0
	case errors.As(err, &exit):
		return exit.Code
	case ctx.Err() != nil && command.Name() != "daemon": // any error is a result of the cancellation
		if text := cmdutil.InterruptText(err); text != "" {
			fmt.Fprintln(os.Stderr, "skep: "+printable.Text(text))
		}
		return interrupted
	default:
		priority := ""
		if toJournal() {
			priority = "<3>" // syslog priority err
		}
		fmt.Fprintln(os.Stderr, priority+"skep: "+printable.Text(cmdutil.ErrorText(err.Error())))
		return 1
	}
}
