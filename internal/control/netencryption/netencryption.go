// Package netencryption encrypts the overlay networks of a running swarm: on an admin's request, and before a node
// joins whose traffic would cross a public address. Package core/network/encryptall decides, and makes the writes.
package netencryption

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/encryptall"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/pathtest"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// probeTime is how long the encrypted paths may take to work. WireGuard repeats a lost handshake after 5 s.
	probeTime = 15 * time.Second
	// probePause separates two checks of the nodes.
	probePause = 200 * time.Millisecond
	// revertTimeout bounds the write that ends a failed attempt.
	revertTimeout = 10 * time.Second
)

// Config is what a Server works with. All fields must be set.
type Config struct {
	State replica.State
	// NodeID is this manager's.
	NodeID string
	// CheckNetworks has all nodes program the state of a raft index, and probe their paths.
	CheckNetworks func(ctx context.Context, index uint64) (*skepv1.CheckNetworksResponse, error)
	// CheckToken returns an error unless the caller may join with a token.
	CheckToken func(ctx context.Context, token string) error
	// TestPath is pathtest.Test.Run.
	TestPath func(pathtest.Test, context.Context) (blocked []uint32, err error)
	Log      *slog.Logger
}

// Server implements skepv1.EncryptionServer on the leader.
type Server struct {
	skepv1.UnimplementedEncryptionServer

	cfg Config
	// turn admits one test at a time, because they use the same ports.
	turn *semaphore.Weighted
}

// New returns a Server.
func New(cfg Config) *Server { return &Server{cfg: cfg, turn: semaphore.NewWeighted(1)} }

// EncryptNetworks implements skepv1.EncryptionServer.
func (s *Server) EncryptNetworks(ctx context.Context, _ *skepv1.EncryptNetworksRequest) (*skepv1.EncryptNetworksResponse, error) {
	if err := s.turn.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.turn.Release(1)
	names, err := s.encrypt(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &skepv1.EncryptNetworksResponse{Networks: names, FirstPort: netspec.FirstWireGuardPort, LastPort: netspec.LastWireGuardPort}, nil
}

// encrypt returns once the nodes send all overlay traffic encrypted, with the names of the networks that it changed.
// Callers have the turn.
func (s *Server) encrypt(ctx context.Context) ([]string, error) {
	names, state, err := s.testAndCommit(ctx)
	for errors.Is(err, encryptall.ErrUntested) {
		names, state, err = s.testAndCommit(ctx)
	}
	if err != nil {
		revert, cancel := context.WithTimeout(context.WithoutCancel(ctx), revertTimeout) // also if the caller has gone
		defer cancel()
		_, reverted := s.cfg.State.Update(revert, encryptall.Revert)
		return nil, errors.Join(err, reverted)
	}
	s.cfg.Log.Info("encrypted all overlay networks", slog.Int("changed", len(names)))
	faults, err := s.awaitPaths(ctx, state.Index())
	if err == nil && len(faults) > 0 {
		err = model.Errorf(model.Unavailable, "the networks are encrypted, but %s; see `skep net check`", strings.Join(faults, "; "))
	}
	return names, err
}

func (s *Server) testAndCommit(ctx context.Context) (names []string, committed *store.Snapshot, err error) {
	var prepared []string
	state, err := s.cfg.State.Update(ctx, func(tx *store.Tx) (err error) {
		prepared, err = encryptall.Prepare(tx)
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	faults, err := s.awaitPaths(ctx, state.Index())
	if err != nil {
		return nil, nil, err
	}
	if len(faults) > 0 {
		return nil, nil, model.Errorf(model.Precondition, "the encrypted paths do not work, so nothing was changed:\n  %s\n"+
			"Each network needs a UDP port of the range %s, so allow the whole range between the nodes",
			strings.Join(faults, "\n  "), netspec.WireGuardPorts())
	}
	committed, err = s.cfg.State.Update(ctx, func(tx *store.Tx) (err error) {
		names, err = encryptall.Commit(tx, prepared)
		return err
	})
	return names, committed, err
}

// awaitPaths checks the nodes until they have programmed a raft index and their paths work, or probeTime has passed.
// It returns the faults of the last check.
func (s *Server) awaitPaths(ctx context.Context, index uint64) ([]string, error) {
	for end := time.Now().Add(probeTime); ; {
		report, err := s.cfg.CheckNetworks(ctx, index)
		if err != nil {
			return nil, err
		}
		faults := faultsIn(report)
		if len(faults) == 0 || time.Now().After(end) {
			return faults, nil
		}
		if err := backoff.Sleep(ctx, probePause); err != nil {
			return nil, err
		}
	}
}

// maxFaults limits the faults in an error, because one closed firewall blocks a path for each network and node.
const maxFaults = 5

// faultsIn returns what a check has found against encryption in place.
func faultsIn(report *skepv1.CheckNetworksResponse) []string {
	var faults []string
	for _, n := range report.GetNodes() {
		if n.GetMissing() {
			faults = append(faults, "node "+n.GetNodeName()+" does not respond")
		}
		if n.GetError() != "" {
			faults = append(faults, "node "+n.GetNodeName()+": "+n.GetError())
		}
		for _, path := range n.GetPaths() {
			if path.GetEncryption() == netspec.WireGuardVXLAN {
				faults = append(faults, path.GetText())
			}
		}
	}
	slices.Sort(faults)
	faults = slices.Compact(faults) // both ends report a path
	if len(faults) > maxFaults {
		faults = append(faults[:maxFaults], fmt.Sprintf("and %d more", len(faults)-maxFaults))
	}
	return faults
}
