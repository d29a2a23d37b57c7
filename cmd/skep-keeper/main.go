// Command skep-keeper runs the processes of a node that outlive its daemon: one that serves
// DNS for containers and stops those whose lease was not renewed (package keeper), and one
// for each network that userspace WireGuard encrypts (package wireguard). The daemon starts
// and configures them. `skep` can run them too; this is a separate program because they
// run permanently and so must be small.
package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	wireguard "github.com/skep-dev/skep/internal/worker/dataplane/encrypt/wireguard/device"
	"github.com/skep-dev/skep/internal/worker/keeper"
)

// The first thread stays in the namespaces in which the process began: see cmd/skep.
func init() { runtime.LockOSThread() } //nolint:gochecknoinits // main may run on another thread already

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "skep-keeper: "+err.Error())
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	switch {
	case len(args) > 0 && args[0] == keeper.Command:
		return keeper.ServeArgs(ctx, args[1:], slog.New(slog.NewTextHandler(os.Stderr, nil)))
	case len(args) > 0 && args[0] == wireguard.Command:
		return wireguard.ServeArgs(ctx, args[1:])
	default:
		return errors.New("the daemon starts this program")
	}
}
