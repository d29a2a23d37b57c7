//go:build linux && !client

package main

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-dev/skep/internal/worker/dataplane"
)

// clearNetwork removes the network state that a stopped daemon left on the host: the bridge,
// links, namespaces and rule tables. They are identified by the names of its directories.
func clearNetwork(ctx context.Context, dataRoot, execRoot string) error {
	dir := filepath.Join(dataRoot, "network")
	if _, err := os.Stat(dir); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	network, err := dataplane.New(dataplane.Config{
		Dir: dir, ExecDir: filepath.Join(execRoot, "netns"), Registerer: prometheus.NewRegistry(),
		Log: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})),
	})
	if err != nil {
		return err
	}
	return errors.Join(network.Destroy(ctx), network.Close())
}
