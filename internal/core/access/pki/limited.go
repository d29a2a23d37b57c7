package pki

import (
	"crypto/sha256"
	"encoding/hex"
	"io"
	"time"

	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// TokenKind is the kind of the resources that record the swarm's limited
// join tokens.
const TokenKind = "skep.join-token" //nolint:gosec // a name, not a token

// MaxTokenLife bounds how long a limited token may admit nodes.
const MaxTokenLife = 366 * 24 * time.Hour

// TokenName returns the resource name of a limited token. It is a digest, so that a copy
// of the swarm's state does not reveal the token.
func TokenName(token string) string {
	sum := sha256.Sum256([]byte(token))
	return hex.EncodeToString(sum[:])
}

// NewLimited creates a join token that expires at a time or after a number of uses (0 for
// unlimited). It also returns the token's resource, which has no ID yet.
func NewLimited(
	random io.Reader, ca *api.RootCA, fips bool, role string, expires time.Time, uses uint32, labels map[string]string,
) (token string, r *api.Resource, err error) {
	token, err = NewToken(random, ca.GetCaCert(), fips)
	if err != nil {
		return "", nil, err
	}
	r, err = PutLimited(&api.Resource{
		Annotations: &api.Annotations{Name: TokenName(token), Labels: labels}, Kind: TokenKind,
	}, &skepv1.JoinToken{Role: role, Expires: timestamppb.New(expires), Uses: uses, CaCertHash: CertHash(ca.GetCaCert())})
	return token, r, err
}

// Limited reads a limited token's resource.
func Limited(r *api.Resource) (*skepv1.JoinToken, error) {
	t := new(skepv1.JoinToken)
	if r.GetKind() != TokenKind {
		return nil, model.Errorf(model.Invalid, "resource %s is not a join token", r.GetId())
	}
	if err := r.GetPayload().UnmarshalTo(t); err != nil {
		return nil, model.Wrap(model.Invalid, err, "read join token")
	}
	return t, nil
}

// PutLimited returns a copy of r with t as its payload.
func PutLimited(r *api.Resource, t *skepv1.JoinToken) (*api.Resource, error) {
	payload, err := anypb.New(t)
	if err != nil {
		return nil, model.Wrap(model.Internal, err, "write join token")
	}
	r = model.Clone(r)
	r.Payload = payload
	return r, nil
}

// InvalidReason returns the reason why a limited token is not valid under a root, or "" if it is valid.
func InvalidReason(t *skepv1.JoinToken, ca *api.RootCA, now time.Time) string {
	switch {
	case t.GetCaCertHash() != CertHash(ca.GetCaCert()):
		return "it was issued under an earlier root certificate"
	case !now.Before(t.GetExpires().AsTime()):
		return "it expired " + t.GetExpires().AsTime().UTC().Format(time.RFC3339)
	case t.GetUses() > 0 && t.GetUsed() >= t.GetUses():
		return "it has been used up"
	case t.GetRole() != WorkerRole && t.GetRole() != ManagerRole:
		return "its role is unknown to this version"
	default:
		return ""
	}
}
