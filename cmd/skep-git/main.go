// Command skep-git follows the git branch of one stack, in the job that `skep git add` creates (package gitjob). It is a
// separate program so that skep contains no git library.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/edge/gitjob"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "skep-git: "+err.Error())
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	// The deployment reads untrusted paths as the same user. This closes /proc/PID, and so the credentials in memory, to it.
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0); err != nil {
		return fmt.Errorf("protect the process: %w", err)
	}
	switch {
	case len(args) == 2 && args[0] == "follow":
		return gitjob.Follow(ctx, args[1], os.Stdout)
	case len(args) == 1 && args[0] == gitjob.FetchCommand:
		return gitjob.ServeFetch(ctx, os.Stdin, os.Stdout)
	}
	return errors.New("this program runs in the jobs of Skep: see `skep git --help`")
}
