// Package enroll is the node side of certificate issuance: it fetches and pins the swarm's root CA, requests the
// first certificate with a join token, and renews the certificate for the rest of the node's life.
//
// It stores nothing: the caller persists and activates the identities. control/ca issues the certificates.
package enroll

import (
	"context"
	"crypto"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/keystore"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	callTimeout = 5 * time.Second
	attempts    = 5
	retryAfter  = 2 * time.Second
)

// Join obtains a node identity from the swarm using a join token; addr is a manager's host:port. Error messages
// match Docker's.
func Join(
	ctx context.Context, machine wire.Machine, addr, token string, path DataPath, availability api.NodeSpec_Availability,
) (keystore.Identity, error) {
	parsed, err := pki.ParseToken(token)
	if token != "" && err != nil {
		return keystore.Identity{}, err
	}
	rootPEM, theirs, err := fetchRoot(ctx, machine.Network, addr)
	if err != nil {
		return keystore.Identity{}, err
	}
	if token != "" {
		if err := parsed.Pins(rootPEM); err != nil {
			return keystore.Identity{}, err
		}
	}
	root, err := pki.ParseRoot(rootPEM, nil)
	if err != nil {
		return keystore.Identity{}, err
	}
	creds := &wire.Credentials{Machine: machine}
	creds.Set(&wire.Material{Root: root})
	conn, err := wire.Dial(creds, addr, pki.CARole)
	if err != nil {
		return keystore.Identity{}, err
	}
	defer conn.Close() //nolint:errcheck // nothing is lost
	attempt := func() (crypto.Signer, []byte, error) {
		if err := prepare(ctx, conn, token, path); err != nil {
			return nil, nil, err
		}
		return request(wire.AsPreparedJoin(ctx), conn, creds, &api.IssueNodeCertificateRequest{Token: token, Availability: availability}, "")
	}
	for left := attempts; ; left-- {
		key, chain, err := attempt()
		if err == nil {
			return keystore.Identity{RootPEM: rootPEM, ChainPEM: chain, Key: key}, nil
		}
		if clocks := explain(err, machine.Now(), theirs); clocks != err { //nolint:errorlint // another one, not another kind
			return keystore.Identity{}, clocks
		}
		if left == 1 || !passing(err) || backoff.Sleep(ctx, retryAfter) != nil {
			return keystore.Identity{}, err
		}
	}
}

// passing reports whether err is transient: the swarm is busy or electing a leader.
func passing(err error) bool {
	switch status.Code(err) {
	case codes.ResourceExhausted, codes.Aborted, codes.Unavailable:
		return true
	default:
		return errors.Is(wire.FromStatus(err), model.ErrNoLeader)
	}
}

// FetchRoot downloads the root bundle from a manager that is not trusted yet, so the caller must verify it.
// Permanent errors are returned without retrying.
func FetchRoot(ctx context.Context, network wire.Network, addr string) ([]byte, error) {
	rootPEM, _, err := fetchRoot(ctx, network, addr)
	return rootPEM, err
}

// fetchRoot is like FetchRoot but also returns the manager's time, or zero if the manager did not send it.
func fetchRoot(ctx context.Context, network wire.Network, addr string) (rootPEM []byte, theirs time.Time, err error) {
	conn, err := wire.DialUnverified(network, addr)
	if err != nil {
		return nil, theirs, err
	}
	defer conn.Close() //nolint:errcheck // nothing is lost
	var last error
	for range attempts {
		rootPEM, theirs, err := askRoot(ctx, conn)
		if err == nil {
			return rootPEM, theirs, nil
		}
		if status.Code(err) == codes.Unimplemented {
			return nil, theirs, model.Errorf(model.Unavailable, "%s is a worker, not a manager: use the address of a manager", addr)
		}
		last = err
		if status.Code(err) == codes.Unavailable && ctx.Err() == nil {
			return nil, theirs, err // connection refused
		}
		if err := backoff.Sleep(ctx, retryAfter); err != nil {
			return nil, theirs, last
		}
	}
	return nil, theirs, last
}

// askRoot makes one request for the root bundle and the manager's time.
func askRoot(ctx context.Context, conn grpc.ClientConnInterface) (rootPEM []byte, theirs time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var header metadata.MD
	resp, err := api.NewCAClient(conn).GetRootCACertificate(ctx, new(api.GetRootCACertificateRequest), grpc.Header(&header))
	return resp.GetCertificate(), wire.ClockIn(header), err
}

// request generates a key and obtains a certificate for it, which must chain to the root that creds trusts.
func request(
	ctx context.Context, conn grpc.ClientConnInterface, creds *wire.Credentials, req *api.IssueNodeCertificateRequest, role string,
) (crypto.Signer, []byte, error) {
	root := creds.Current().Root // it may be replaced meanwhile
	key, err := pki.NewKey(rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	req.Csr, err = pki.NewCSR(rand.Reader, key)
	if err != nil {
		return nil, nil, err
	}
	call, cancel := context.WithTimeout(ctx, callTimeout)
	issued, err := api.NewNodeCAClient(conn).IssueNodeCertificate(call, req)
	cancel()
	if err != nil {
		return nil, nil, err
	}
	chain, err := await(ctx, conn, issued.GetNodeId(), req.GetCsr())
	if err != nil {
		return nil, nil, err
	}
	leaf, err := root.Verify(chain, creds.Now())
	if err != nil {
		return nil, nil, err
	}
	if role != "" && (len(leaf.Subject.OrganizationalUnit) == 0 || leaf.Subject.OrganizationalUnit[0] != role) {
		return nil, nil, model.Errorf(model.Unavailable, "the certificate issued does not have role %s yet", role)
	}
	return key, chain, nil
}

// await polls until the certificate for a request is issued.
func await(ctx context.Context, conn grpc.ClientConnInterface, nodeID string, csr []byte) ([]byte, error) {
	failures := 0
	for wait := time.Second; ; wait = min(wait+time.Second, 30*time.Second) {
		call, cancel := context.WithTimeout(ctx, callTimeout)
		resp, err := api.NewNodeCAClient(conn).NodeCertificateStatus(call, &api.NodeCertificateStatusRequest{NodeId: nodeID})
		cancel()
		switch code := status.Code(err); {
		case err == nil:
			state := resp.GetStatus().GetState()
			if (state == api.IssuanceStatus_ISSUED || state == api.IssuanceStatus_ROTATE) && string(resp.GetCertificate().GetCsr()) == string(csr) {
				return resp.GetCertificate().GetCertificate(), nil
			}
			if state == api.IssuanceStatus_FAILED {
				return nil, model.Errorf(model.Denied, "the swarm did not issue a certificate: %s", resp.GetStatus().GetErr())
			}
		case code == codes.DeadlineExceeded && ctx.Err() == nil:
			continue // still pending; the server long-polls
		case passing(err) && failures < attempts:
			failures++ // the request is recorded: starting over would create a second node
		default:
			return nil, err
		}
		if err := backoff.Sleep(ctx, wait); err != nil {
			return nil, err
		}
	}
}

// UnlockKey asks a manager for the key encryption key and its version. The key is empty
// unless the swarm locks its managers.
func UnlockKey(ctx context.Context, creds *wire.Credentials, addr string) (kek []byte, version uint64, err error) {
	conn, err := wire.Dial(creds, addr, pki.CARole)
	if err != nil {
		return nil, 0, err
	}
	defer conn.Close() //nolint:errcheck // nothing is lost
	for left := attempts; ; left-- {
		call, cancel := context.WithTimeout(ctx, callTimeout)
		resp, err := api.NewCAClient(conn).GetUnlockKey(call, new(api.GetUnlockKeyRequest))
		cancel()
		switch {
		case status.Code(err) == codes.Unimplemented:
			return nil, 0, nil
		case err == nil:
			return resp.GetUnlockKey(), resp.GetVersion().GetIndex(), nil
		case left == 1 || !passing(err) || backoff.Sleep(ctx, retryAfter) != nil:
			return nil, 0, err
		}
	}
}

// wrap prefixes err with the operation that failed.
func wrap(what string, err error) error { return fmt.Errorf("%s: %w", what, err) }
