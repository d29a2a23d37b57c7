package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/node/address"
	"github.com/skep-dev/skep/internal/node/discovery"
	"github.com/skep-dev/skep/internal/node/recovery"
	"github.com/skep-dev/skep/internal/platform/enroll"
	"github.com/skep-dev/skep/internal/platform/keystore"
)

// repairTimeout bounds fetching a root certificate from the managers.
const repairTimeout = 3 * time.Second

// repairIdentity recovers the missing or damaged root or node certificate that fault reports:
// a manager reads them from its raft log, and a worker fetches the root from a manager.
// Only the private key cannot be recovered.
func (s *membership) repairIdentity(ctx context.Context, kek []byte, saved address.Saved, fault error) (keystore.Identity, error) {
	if _, ok := errors.AsType[*keystore.DamageError](fault); !ok {
		return keystore.Identity{}, fault
	}
	key, deks, err := s.keys.Keys(kek)
	if err != nil {
		return keystore.Identity{}, s.lostKey(fault)
	}
	rootPEM, chainPEM := recovery.IdentityInLog(filepath.Join(s.dir, "raft"), key, deks, s.cfg.Log)
	if rootPEM == nil {
		rootPEM = s.rootOfManagers(ctx, saved)
	}
	if err := s.keys.Repair(rootPEM, chainPEM); err != nil {
		return keystore.Identity{}, err
	}
	id, err := s.keys.Load(kek)
	if err != nil {
		return id, model.Wrap(model.Internal, err,
			"a certificate of this node is missing or damaged, and neither its raft log nor a manager that it reaches has it: "+
				"put the file back, or run `skep nodes leave --force` and join again")
	}
	s.cfg.Log.Warn("restored a missing or damaged certificate of this node from the swarm", slog.Any("error", fault))
	return id, nil
}

// rootOfManagers fetches the root certificate from the known managers. It accepts only the root
// that signed this node's certificate, which cannot be forged, and returns nil if none has it.
func (s *membership) rootOfManagers(ctx context.Context, saved address.Saved) []byte {
	chain, err := s.keys.Chain()
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, repairTimeout)
	defer cancel()
	for _, k := range discovery.Open(s.dir, saved.RemoteAddr, s.cfg.Log).Others(saved.AdvertiseAddr) {
		rootPEM, err := enroll.FetchRoot(ctx, s.cfg.Network, k.Addr)
		if err != nil {
			s.cfg.Log.Debug("cannot fetch the root certificate", slog.String("addr", k.Addr), slog.Any("error", err))
			continue
		}
		root, err := pki.ParseRoot(rootPEM, nil)
		if err != nil || len(root.Certs) != 1 {
			continue // a bundle could include an attacker's root
		}
		if _, err := root.Verify(chain, s.cfg.machine().Now()); err == nil {
			return rootPEM
		}
	}
	return nil
}

// repairState rebuilds the node's saved state when its file is missing or, as broken reports,
// damaged. A damaged file is renamed and kept.
func (s *membership) repairState(ctx context.Context, kek []byte, broken error) (address.Saved, error) {
	path := filepath.Join(s.dir, address.SavedFile)
	if broken != nil {
		if err := os.Rename(path, path+damagedSuffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return address.Saved{}, fmt.Errorf("set %s aside: %w", path, err)
		}
	}
	known := discovery.Open(s.dir, "", s.cfg.Log).List()
	req := swarm.JoinRequest{ListenAddr: defaultListen}
	if _, deks, err := s.keys.Keys(kek); err == nil {
		req.AdvertiseAddr = recovery.AddressInLog(filepath.Join(s.dir, "raft"), deks)
	}
	if _, port, err := net.SplitHostPort(req.AdvertiseAddr); err == nil && s.cfg.ListenAddr == "" {
		req.ListenAddr = net.JoinHostPort("0.0.0.0", port)
	}
	remote := ""
	if len(known) > 0 {
		remote = known[0].Addr
	}
	saved, err := s.joinAddresses(ctx, req, remote)
	if err != nil {
		return address.Saved{}, model.Wrap(model.Internal, err, path+" is missing or damaged, and this node's addresses cannot be determined: "+
			"start the daemon with --advertise-addr")
	}
	saved.RemoteAddr = remote
	s.cfg.Log.Warn("the swarm state file of this node was missing or damaged; its addresses were determined again",
		slog.String("file", path), slog.String("listen_addr", saved.ListenAddr),
		slog.String("advertise_addr", saved.AdvertiseAddr), slog.Any("error", broken))
	return saved, saved.Save(s.dir)
}

// damagedSuffix is added to the names of damaged files that are set aside.
const damagedSuffix = ".damaged"
