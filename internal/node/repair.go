package node

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/pki"
	"github.com/skep-dev/skep/internal/platform/disk"
	"github.com/skep-dev/skep/internal/platform/enroll"
	"github.com/skep-dev/skep/internal/platform/keystore"
)

// repairTimeout bounds fetching a root certificate from the managers.
const repairTimeout = 3 * time.Second

// repairIdentity recovers the missing or damaged root or node certificate that fault reports:
// a manager reads them from its raft log, and a worker fetches the root from a manager.
// Only the private key cannot be recovered.
func (s *membership) repairIdentity(ctx context.Context, kek []byte, saved savedState, fault error) (keystore.Identity, error) {
	if _, ok := errors.AsType[*keystore.DamageError](fault); !ok {
		return keystore.Identity{}, fault
	}
	key, deks, err := s.keys.Keys(kek)
	if err != nil {
		return keystore.Identity{}, s.lostKey(fault)
	}
	rootPEM, chainPEM := s.identityInLog(key, deks)
	if rootPEM == nil {
		rootPEM = s.rootOfManagers(ctx, saved)
	}
	if err := s.keys.Repair(rootPEM, chainPEM); err != nil {
		return keystore.Identity{}, err
	}
	id, err := s.keys.Load(kek)
	if err != nil {
		return id, model.Wrap(model.Internal, err, "a certificate of this node is missing or damaged, and neither its raft log nor a manager that it reaches has it: "+
			"put the file back, or run `docker swarm leave --force` and join again")
	}
	s.cfg.Log.Warn("restored a missing or damaged certificate of this node from the swarm", slog.Any("error", fault))
	return id, nil
}

// identityInLog finds in the raft log of this node, if it has one, the swarm's root and the
// certificate that belongs to key; nil for what is not there.
func (s *membership) identityInLog(key crypto.Signer, deks [][]byte) (rootPEM, chainPEM []byte) {
	dir := filepath.Join(s.dir, "raft")
	if !disk.Exists(dir) {
		return nil, nil
	}
	p, err := replica.Peek(dir, slog.New(slog.DiscardHandler), deks...)
	if err != nil {
		s.cfg.Log.Warn("cannot look for a certificate in the raft log", slog.Any("error", err))
		return nil, nil
	}
	see := func(cluster *api.Cluster, node *api.Node) {
		if cert := cluster.GetRootCa().GetCaCert(); len(cert) > 0 {
			rootPEM = cert
		}
		chain := node.GetCertificate().GetCertificate()
		if certs, err := pki.ParseCerts(chain); err == nil && pki.Belongs(certs[0], key) {
			chainPEM = chain
		}
	}
	for _, c := range p.State.GetClusters() {
		see(c, nil)
	}
	for _, n := range p.State.GetNodes() {
		see(nil, n)
	}
	for _, e := range p.Disk.Entries {
		var req api.InternalRaftRequest
		if proto.Unmarshal(e.GetData(), &req) != nil {
			continue // a membership change
		}
		for _, a := range req.GetAction() {
			see(a.GetCluster(), a.GetNode())
		}
	}
	return rootPEM, chainPEM
}

// rootOfManagers fetches the root certificate from the known managers. It accepts only the root
// that signed this node's certificate, which cannot be forged, and returns nil if none has it.
func (s *membership) rootOfManagers(ctx context.Context, saved savedState) []byte {
	chain, err := s.keys.Chain()
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, repairTimeout)
	defer cancel()
	for _, k := range openRemotes(s.dir, saved.RemoteAddr, s.cfg.Log).others(saved.AdvertiseAddr) {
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
func (s *membership) repairState(ctx context.Context, kek []byte, broken error) (savedState, error) {
	path := filepath.Join(s.dir, stateFile)
	if broken != nil {
		if err := os.Rename(path, path+damagedSuffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return savedState{}, fmt.Errorf("set %s aside: %w", path, err)
		}
	}
	known := openRemotes(s.dir, "", s.cfg.Log).list()
	req := swarm.JoinRequest{ListenAddr: defaultListen}
	if _, deks, err := s.keys.Keys(kek); err == nil && disk.Exists(filepath.Join(s.dir, "raft")) {
		if p, err := replica.Peek(filepath.Join(s.dir, "raft"), slog.New(slog.DiscardHandler), deks...); err == nil {
			req.AdvertiseAddr = p.Self.GetAddr()
			for _, m := range p.Members {
				if m.GetRaftId() == p.Self.GetRaftId() && m.GetAddr() != "" {
					req.AdvertiseAddr = m.GetAddr() // the log's own record holds only the initial address
				}
			}
		}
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
		return savedState{}, model.Wrap(model.Internal, err, path+" is missing or damaged, and this node's addresses cannot be worked out: "+
			"start the daemon with --advertise-addr")
	}
	saved.RemoteAddr = remote
	s.cfg.Log.Warn("the file that says how this node takes part in its swarm was missing or damaged; its addresses are worked out anew",
		slog.String("file", path), slog.String("listen_addr", saved.ListenAddr), slog.String("advertise_addr", saved.AdvertiseAddr), slog.Any("error", broken))
	return saved, saved.save(s.dir)
}

// damagedSuffix is added to the names of damaged files that are set aside.
const damagedSuffix = ".damaged"
