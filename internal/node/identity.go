package node

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/enroll"
	"github.com/skep-dev/skep/internal/platform/keystore"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// saveIdentity makes a renewed certificate durable and active.
func (m *member) saveIdentity(ctx context.Context, id keystore.Identity) error {
	root, err := pki.ParseRoot(id.RootPEM, nil)
	if err != nil {
		return err
	}
	material, err := wire.NewMaterial(root, id.ChainPEM, id.Key)
	if err != nil {
		return err
	}
	next := &wire.Credentials{Machine: m.cfg.machine()}
	next.Set(material)
	switch {
	case next.Role() == m.creds.Role():
		err = m.keys.Save(id)
	case next.Role() == pki.ManagerRole:
		k, ok := m.remotes.Pick(m.saved.AdvertiseAddr)
		if !ok {
			return model.Errorf(model.Unavailable, "cannot check whether the swarm is locked: no manager is known")
		}
		err = saveManager(ctx, m.keys, id, next, k.Addr)
	default:
		err = m.keys.SaveWorker(id)
	}
	if err != nil {
		return err
	}
	m.creds.Set(material)
	m.roleChanged()
	m.agent.DescriptionChanged()
	return nil
}

// saveManager persists a manager's first identity, sealed if the swarm has autolock enabled. creds holds that identity,
// and addr is the address of another manager, which supplies the unlock key.
func saveManager(ctx context.Context, keys *keystore.Store, id keystore.Identity, creds *wire.Credentials, addr string) error {
	kek, version, err := enroll.UnlockKey(ctx, creds, addr)
	if err != nil {
		return fmt.Errorf("ask for the swarm's unlock key: %w", err)
	}
	return keys.SaveManager(id, kek, version)
}

// checkClock compares this node's clock with a manager's, and reports skew that prevents the
// node from connecting.
func (m *member) checkClock(ctx context.Context) {
	k, ok := m.remotes.Pick(m.saved.AdvertiseAddr)
	if !ok {
		return
	}
	if err := enroll.CheckClock(ctx, m.cfg.machine(), k.Addr); err != nil && m.setClock(err) {
		m.cfg.Log.Error("this node cannot reach a manager", slog.String("addr", k.Addr), slog.Any("error", err))
	}
}

// setClock records the clock error, or nil, and reports whether the error appeared or cleared.
func (m *member) setClock(err error) (news bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	news = (m.clock == nil) != (err == nil)
	m.clock = err
	return news
}

func (m *member) clockFault() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.clock
}

// requestRenewal requests a certificate with the role want, once for each change of the desired
// role. If no renewal is needed, it withdraws a pending request for the other role, which would
// be retried, possibly forever, and block regular renewal.
func (m *member) requestRenewal(want string, needed bool) {
	m.mu.Lock()
	before := m.demanded
	m.demanded = ""
	if needed {
		m.demanded = want
	}
	m.mu.Unlock()
	switch {
	case needed && before != want:
		m.renewer.Force(want)
	case !needed && before != "" && before != want:
		m.renewer.Force("")
	}
}

// adoptRoot adopts a new root bundle if it verifies this node's own certificate.
func (m *member) adoptRoot(rootPEM []byte) {
	now := m.creds.Current()
	if len(rootPEM) == 0 || string(rootPEM) == string(now.Root.CertPEM) {
		return
	}
	root, err := pki.ParseRoot(rootPEM, nil)
	if err == nil {
		_, err = root.Verify(now.ChainPEM, m.creds.Now())
	}
	if err == nil {
		err = m.keys.SaveRoot(rootPEM)
	}
	if err != nil {
		m.cfg.Log.Warn("cannot use the new root certificate", slog.Any("error", err))
		return
	}
	next := *now
	next.Root = root
	m.creds.Set(&next)
	m.cfg.Log.Info("root certificate replaced")
	m.agent.DescriptionChanged()
}

// tlsInfo returns the root and issuer of this node's certificate, for reporting to the swarm.
func (m *member) tlsInfo() *api.NodeTLSInfo {
	now := m.creds.Current()
	info := &api.NodeTLSInfo{TrustRoot: now.Root.CertPEM}
	if chain, err := pki.ParseCerts(now.ChainPEM); err == nil {
		issuer := now.Root.SelfIssuer(chain)
		info.CertIssuerSubject, info.CertIssuerPublicKey = issuer.Subject, issuer.PublicKey
	}
	return info
}
