package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/enroll"
	"github.com/skep-dev/skep/internal/platform/keystore"
)

// findRootPause is the minimum interval between attempts to fetch a missed root certificate.
const findRootPause = 5 * time.Second

// renewExpired gets a new identity from any other manager for a node whose certificate expired
// while it was down. ok is false on the only manager of a swarm, which needs no other node.
func (m *member) renewExpired(ctx context.Context) (id keystore.Identity, ok bool, err error) {
	if role := m.manager.Load(); role != nil && role.isReady() && role.replica.Votes() && len(role.replica.Voters()) == 1 {
		return keystore.Identity{}, false, nil
	}
	err = model.Errorf(model.Unavailable, "this node's certificate has expired, and no other manager is known that could renew it")
	for _, k := range m.remotes.List() { // most may have expired as well
		if k.Addr == m.saved.AdvertiseAddr {
			continue
		}
		id, err = enroll.Return(ctx, m.creds, k.Addr)
		if err == nil {
			return id, true, nil
		}
		m.remotes.Fail(k)
		if model.KindOf(err) == model.Denied || ctx.Err() != nil {
			break // the leader's answer
		}
	}
	return keystore.Identity{}, false, err
}

// findRoot fetches the swarm's root certificate when managers present certificates from an unknown
// root, which means that this node was down when the last CA rotation finished.
func (m *member) findRoot(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.unknown:
		}
		if k, ok := m.remotes.Pick(m.saved.AdvertiseAddr); ok {
			rootPEM, err := enroll.FetchRoot(ctx, m.cfg.Network, k.Addr)
			if err != nil {
				m.cfg.Log.Debug("cannot fetch the root certificate", slog.String("addr", k.Addr), slog.Any("error", err))
			} else {
				m.adoptUnproven(rootPEM)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(findRootPause):
		}
	}
}

// adoptUnproven adopts an unauthenticated root if it signed this node's own certificate, which
// only the holder of its key can have done. A bundle could hold an attacker's root next to the
// real one, so exactly one certificate is required.
func (m *member) adoptUnproven(rootPEM []byte) {
	root, err := pki.ParseRoot(rootPEM, nil)
	if err != nil || len(root.Certs) != 1 {
		m.cfg.Log.Warn("ignoring the answer of a manager that was asked for the root certificate: it is not exactly one certificate")
		return
	}
	m.adoptRoot(rootPEM)
}
