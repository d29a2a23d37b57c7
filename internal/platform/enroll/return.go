package enroll

import (
	"context"
	"crypto"
	"crypto/rand"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/keystore"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Return replaces an expired certificate through the manager at addr. Because TLS rejects expired certificates,
// the node authenticates by signing the request with its old key. A Denied error means that the swarm refused to
// readmit the node.
func Return(ctx context.Context, creds *wire.Credentials, addr string) (keystore.Identity, error) {
	now := creds.Current()
	old, ok := creds.Certificate().PrivateKey.(crypto.Signer)
	if !ok {
		return keystore.Identity{}, model.Errorf(model.Internal, "the node's key cannot sign")
	}
	anonymous := &wire.Credentials{Machine: creds.Machine}
	anonymous.Set(&wire.Material{Root: now.Root})
	conn, err := wire.Dial(anonymous, addr, pki.CARole)
	if err != nil {
		return keystore.Identity{}, err
	}
	defer conn.Close() //nolint:errcheck // nothing is lost
	key, err := pki.NewKey(rand.Reader)
	if err != nil {
		return keystore.Identity{}, err
	}
	req := &skepv1.ReturnRequest{Certificate: now.ChainPEM}
	req.Csr, err = pki.NewCSR(rand.Reader, key)
	if err != nil {
		return keystore.Identity{}, err
	}
	req.Signature, err = pki.SignReturn(rand.Reader, old, req.GetCsr())
	if err != nil {
		return keystore.Identity{}, err
	}
	call, cancel := context.WithTimeout(ctx, callTimeout)
	resp, err := skepv1.NewEnrollmentClient(conn).Return(call, req)
	cancel()
	if err != nil {
		return keystore.Identity{}, wire.FromStatus(err)
	}
	chain, err := await(ctx, conn, resp.GetNodeId(), req.GetCsr())
	if err != nil {
		return keystore.Identity{}, err
	}
	if _, err := now.Root.Verify(chain, creds.Now()); err != nil {
		return keystore.Identity{}, err
	}
	return keystore.Identity{RootPEM: now.Root.CertPEM, ChainPEM: chain, Key: key}, nil
}
