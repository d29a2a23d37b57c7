package ca

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// CheckToken returns an error unless the caller may join with a token. It does not count as a use of the token.
func (s *Server) CheckToken(ctx context.Context, token string) error {
	caller, _ := wire.Caller(ctx)
	if err := s.joins.admit(caller.Addr, time.Now()); err != nil {
		return err
	}
	state, err := s.state.Read(ctx)
	if err != nil {
		return err
	}
	if state.Cluster() == nil {
		return status.Error(codes.Aborted, "CA signer is still starting")
	}
	_, _, err = readToken(state, token, s.clock())
	return err
}

// readToken returns the role that a join token gives, and its record if it is a limited token.
func readToken(s *store.Snapshot, token string, now time.Time) (role api.NodeRole, limited *api.Resource, err error) {
	root := s.Cluster().GetRootCa()
	switch {
	case pki.SameToken(token, root.GetJoinTokens().GetManager()):
		return api.NodeRole_MANAGER, nil, nil
	case pki.SameToken(token, root.GetJoinTokens().GetWorker()):
		return api.NodeRole_WORKER, nil, nil
	}
	r, ok := s.Get(model.Resources, s.IDByName(model.Resources, pki.TokenName(token))).(*api.Resource)
	if token == "" || !ok || r.GetKind() != pki.TokenKind {
		return 0, nil, model.Errorf(model.Invalid, "A valid join token is necessary to join this cluster")
	}
	t, err := pki.Limited(r)
	if err != nil {
		return 0, nil, err
	}
	if why := pki.InvalidReason(t, root, now); why != "" {
		return 0, nil, model.Errorf(model.Invalid, "A valid join token is necessary to join this cluster: this one is no longer valid, %s", why)
	}
	if t.GetRole() == pki.ManagerRole {
		return api.NodeRole_MANAGER, r, nil
	}
	return api.NodeRole_WORKER, r, nil
}

// countUse counts one use of a limited token.
func countUse(tx *store.Tx, limited *api.Resource) error {
	t, err := pki.Limited(limited)
	if err != nil {
		return err
	}
	t.Used++
	limited, err = pki.PutLimited(limited, t)
	if err != nil {
		return err
	}
	return tx.Update(limited)
}
