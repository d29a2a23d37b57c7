// Command skep-router is the HTTPS router of a node. The daemon starts and configures it, and it outlives the daemon.
// It is a separate program because it parses requests from the Internet, and so runs without privileges.
package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/skep-dev/skep/internal/worker/router/companion"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "skep-router: the daemon starts this program")
		os.Exit(1)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	err := companion.Run(ctx, os.Args[1], slog.New(slog.NewTextHandler(os.Stderr, nil)))
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "skep-router: "+err.Error())
		os.Exit(1)
	}
}
