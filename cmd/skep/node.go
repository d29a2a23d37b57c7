//go:build linux && !client

package main

import (
	"context"
	"log/slog"
	"os"
	"runtime"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/node"
	"github.com/skep-dev/skep/internal/node/recovery"
	wireguard "github.com/skep-dev/skep/internal/worker/dataplane/encrypt/wireguard/device"
	"github.com/skep-dev/skep/internal/worker/keeper"
)

// The main thread must stay in the process's original namespaces, because other processes treat its
// namespaces as those of the whole process. Locking it keeps goroutines that switch namespaces off it.
func init() { runtime.LockOSThread() } //nolint:gochecknoinits // main may run on another thread already

// withNode adds what the commands for a node need.
func withNode(env cmdutil.Env) cmdutil.Env {
	env.Validate, env.Checks, env.Daemon, env.WireGuard = judgeSettings, machineChecks, runDaemon, wireguard.ServeArgs
	env.Examine, env.Lock, env.ClearNetwork = recovery.Examine, node.Lock, clearNetwork
	return env
}

// runKeeper runs the keeper, if the arguments ask for it.
func runKeeper(ctx context.Context) (ran bool, err error) {
	if len(os.Args) < 2 || os.Args[1] != keeper.Command {
		return false, nil
	}
	return true, keeper.ServeArgs(ctx, os.Args[2:], slog.New(slog.NewTextHandler(os.Stderr, nil)))
}
