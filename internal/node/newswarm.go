package node

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/manager"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/cfssl"
	"github.com/skep-dev/skep/internal/platform/keystore"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// foundingRoot returns the root CA of a new swarm: the one in the request, else the one in the certificate directory,
// else a new one.
func (s *membership) foundingRoot(ca *api.CAConfig) (*pki.Root, error) {
	now := s.cfg.machine().Now()
	if cert, key := ca.GetSigningCaCert(), ca.GetSigningCaKey(); len(cert)+len(key) > 0 {
		if len(cert) == 0 {
			return nil, model.Errorf(model.Invalid, "if a signing CA key is provided, the signing CA cert must also be provided")
		}
		return pki.GivenRoot(now, cert, key)
	}
	cert, key, err := s.keys.ProvidedRoot()
	if err != nil {
		return nil, err
	}
	// A root is unusable without its key or an external CA; a join may have left one behind.
	if cert != nil && (key != nil || len(cfssl.For(ca.GetExternalCas(), cert, cert)) > 0) {
		return pki.GivenRoot(now, cert, key)
	}
	return pki.NewRoot(rand.Reader, now)
}

// found creates the identity of a new swarm's first manager, and the swarm's bootstrap state as of now.
func found(ctx context.Context, now time.Time, spec *api.ClusterSpec, root *pki.Root) (keystore.Identity, *manager.Bootstrap, error) {
	var ids [2]string
	var err error
	for i := range ids {
		ids[i], err = model.NewID(rand.Reader)
		if err != nil {
			return keystore.Identity{}, nil, err
		}
	}
	key, err := pki.NewKey(rand.Reader)
	if err != nil {
		return keystore.Identity{}, nil, err
	}
	csr, err := pki.NewCSR(rand.Reader, key)
	if err != nil {
		return keystore.Identity{}, nil, err
	}
	chain, err := firstCertificate(ctx, now, spec.GetCaConfig(), root, csr, pki.Leaf{
		NodeID: ids[0], ClusterID: ids[1], OU: pki.ManagerRole, Expiry: spec.GetCaConfig().GetNodeCertExpiry().AsDuration(),
	})
	if err != nil {
		return keystore.Identity{}, nil, err
	}
	tokens, err := pki.NewTokens(rand.Reader, root.CertPEM, false)
	if err != nil {
		return keystore.Identity{}, nil, err
	}
	boot := &manager.Bootstrap{
		ClusterID: ids[1], Certificate: chain, Spec: spec,
		RootCA: &api.RootCA{
			CaKey: root.KeyPEM, CaCert: root.CertPEM, CaCertHash: pki.CertHash(root.CertPEM), JoinTokens: tokens,
			LastForcedRotation: spec.GetCaConfig().GetForceRotate(),
		},
	}
	if ca := spec.GetCaConfig(); ca != nil {
		ca.SigningCaCert, ca.SigningCaKey = nil, nil // stored only in RootCA
	}
	if spec.GetEncryptionConfig().GetAutoLockManagers() {
		kek, err := pki.NewKEK(rand.Reader)
		if err != nil {
			return keystore.Identity{}, nil, err
		}
		boot.UnlockKeys = []*api.EncryptionKey{{Subsystem: pki.ManagerRole, Key: kek}}
	}
	return keystore.Identity{RootPEM: root.CertPEM, ChainPEM: chain, Key: key}, boot, nil
}

// firstCertificate issues the first manager's certificate. It prefers the root's key if that is available, because an
// external CA may not know any manager yet.
func firstCertificate(ctx context.Context, now time.Time, ca *api.CAConfig, root *pki.Root, csr []byte, leaf pki.Leaf) ([]byte, error) {
	if root.Key != nil {
		return root.Issue(rand.Reader, now, csr, leaf)
	}
	client := &cfssl.Client{Credentials: new(wire.Credentials)}
	chain, err := client.Sign(ctx, cfssl.For(ca.GetExternalCas(), root.CertPEM, root.CertPEM), root.Certs, csr, leaf)
	if err != nil {
		return nil, err
	}
	return chain, pki.CheckIssued(root, csr, chain, leaf, now)
}
