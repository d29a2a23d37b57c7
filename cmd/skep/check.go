//go:build linux && !client

package main

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/platform/programs"
	"github.com/skep-dev/skep/internal/worker/dataplane"
)

// machineChecks returns the checks of `skep check`: those that a daemon runs continuously, and those that
// it makes at startup.
func machineChecks(s checks.System, dataRoot string) []checks.Check {
	if proc, there := s.Proc(); !there {
		return []checks.Check{proc}
	}
	var own []string // where packages of Skep put a runtime
	if executable, err := os.Executable(); err == nil {
		own = programs.New(executable, "").Dirs
	}
	return slices.Concat(checks.Machine(s, dataRoot), []checks.Check{
		checks.Space(dataRoot, nil, slog.New(slog.DiscardHandler)),
		dataplane.ClientAddressCheck(),
	}, dataplane.FirewallChecks(filepath.Join(dataRoot, "network")), checks.Before(s, own...))
}
