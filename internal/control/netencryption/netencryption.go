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

// Run reverts an attempt that the previous leader has not finished.
func (s *Server) Run(ctx context.Context) error {
	if s.turn.Acquire(ctx, 1) != nil {
		return nil // the term has ended
	}
	defer s.turn.Release(1)
	if !encryptall.Pending(s.cfg.State.View()) {
		return nil
	}
	if _, err := s.cfg.State.Update(ctx, encryptall.Revert); err != nil {
		s.cfg.Log.Warn("cannot end the test of encrypted paths", slog.Any("error", err))
	}
	return nil
}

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
	if err := s.awaitPaths(ctx, state.Index()); err != nil {
		return nil, model.Errorf(model.Precondition, "the networks are encrypted, but their check has failed; see `skep net check`: %v", err)
	}
	return names, nil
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
	if err := s.awaitPaths(ctx, state.Index()); err != nil {
		return nil, nil, model.Errorf(model.Precondition, "the encrypted paths do not work, so nothing was changed: %v", err)
	}
	committed, err = s.cfg.State.Update(ctx, func(tx *store.Tx) (err error) {
		names, err = encryptall.Commit(tx, prepared)
		return err
	})
	return names, committed, err
}

// awaitPaths checks the nodes until they have programmed a raft index and their paths work, or probeTime has passed.
func (s *Server) awaitPaths(ctx context.Context, index uint64) error {
	for end := time.Now().Add(probeTime); ; {
		report, err := s.cfg.CheckNetworks(ctx, index)
		if err != nil {
			return err
		}
		for _, n := range report.GetNodes() {
			if n.GetError() != "" { // it starts no containers in that network meanwhile, so do not wait
				return fmt.Errorf("node %s: %s", n.GetNodeName(), n.GetError())
			}
		}
		err = pathError(report)
		if err == nil || time.Now().After(end) {
			return err
		}
		if err := backoff.Sleep(ctx, probePause); err != nil {
			return err
		}
	}
}

// maxFaults limits the paths in an error, because one closed firewall blocks a path for each network and node.
const maxFaults = 5

// pathError describes the encrypted paths that a check has found broken, or could not test.
func pathError(report *skepv1.CheckNetworksResponse) error {
	var faults []string
	for _, n := range report.GetNodes() {
		if n.GetMissing() {
			return fmt.Errorf("node %s does not respond", n.GetNodeName())
		}
		for _, path := range n.GetPaths() {
			if path.GetEncryption() == netspec.WireGuardVXLAN {
				faults = append(faults, path.GetText())
			}
		}
	}
	if len(faults) == 0 {
		return nil
	}
	slices.Sort(faults)
	faults = slices.Compact(faults) // both ends report a path
	if len(faults) > maxFaults {
		faults = append(faults[:maxFaults], fmt.Sprintf("and %d more", len(faults)-maxFaults))
	}
	return fmt.Errorf("each network needs one of the UDP ports %s, so allow that whole range between the nodes\n  %s",
		netspec.WireGuardPorts(), strings.Join(faults, "\n  "))
}
