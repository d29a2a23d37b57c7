package tokens

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/policyedit"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// maxTokens bounds the limited tokens of a swarm.
	maxTokens = 10000
	// voidMemory is how long a token that expired is still listed.
	voidMemory = 7 * 24 * time.Hour
)

// Server manages expiring join tokens. It implements skepv1.TokensServer.
type Server struct {
	skepv1.UnimplementedTokensServer

	state txn.State
}

// New returns a Tokens on a state.
func New(all replica.State) *Server { return &Server{state: txn.New(all)} }

// CreateToken makes a join token.
func (o *Server) CreateToken(ctx context.Context, req *skepv1.CreateTokenRequest) (*skepv1.CreateTokenResponse, error) {
	role, ok := map[string]string{"worker": pki.WorkerRole, "manager": pki.ManagerRole}[req.GetRole()]
	ttl := req.GetTtl().AsDuration()
	switch {
	case !ok:
		return nil, wire.ToStatus(model.Invalidf("a join token is for the role worker or manager, not %q", req.GetRole()))
	case ttl <= 0 || ttl > pki.MaxTokenLife:
		return nil, wire.ToStatus(model.Invalidf("a join token must be valid for more than 0 and at most %d h, not %s",
			int(pki.MaxTokenLife.Hours()), ttl))
	}
	id, err := model.NewID(rand.Reader)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(skepv1.CreateTokenResponse)
	err = o.state.Update(ctx, func(tx *store.Tx) error {
		if err := o.room(tx); err != nil {
			return err
		}
		c := tx.Snapshot().Cluster()
		token, r, err := pki.NewLimited(rand.Reader, c.GetRootCa(), c.GetFips(), role, tx.Now().Add(ttl), req.GetUses(), req.GetLabels())
		if err != nil {
			return err
		}
		r, err = withAuthor(r, policyedit.Author(ctx))
		if err != nil {
			return err
		}
		r.Id, resp.Token = id, token
		return tx.Create(r)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	s := o.state.Unscoped().View()
	if r, ok := s.Get(model.Resources, id).(*api.Resource); ok {
		resp.Info = tokenInfo(s, r, time.Now())
	}
	return resp, nil
}

func withAuthor(r *api.Resource, author string) (*api.Resource, error) {
	t, err := pki.Limited(r)
	if err != nil {
		return nil, err
	}
	t.MadeBy = author
	return pki.PutLimited(r, t)
}

// room defines the resource kind for tokens, removes long-expired tokens and enforces maxTokens. It removes
// as many as fit in one entry, and leaves the rest to later calls.
func (o *Server) room(tx *store.Tx) error {
	if tx.Snapshot().Cluster() == nil {
		return model.ErrNoLeader
	}
	if err := tx.DefineKind(rand.Reader, pki.TokenKind, "join tokens that end by themselves, made by skep token create"); err != nil {
		return err
	}
	removed := 0
	for _, r := range tokens(tx.Snapshot()) {
		if t, err := pki.Limited(r); err == nil && tx.Now().Sub(t.GetExpires().AsTime()) > voidMemory && removed < replica.EntryObjects {
			removed++
			if err := tx.Remove(model.Resources, r.GetId()); err != nil {
				return err
			}
		}
	}
	if n := len(tokens(tx.Snapshot())); n >= maxTokens {
		return model.Errorf(model.Exhausted, "there are %d join tokens: remove some with `skep token rm`", n)
	}
	return nil
}

func tokens(s *store.Snapshot) (all []*api.Resource) {
	for r := range s.Resources() {
		if r.GetKind() == pki.TokenKind {
			all = append(all, r)
		}
	}
	return all
}

func tokenInfo(s *store.Snapshot, r *api.Resource, now time.Time) *skepv1.TokenInfo {
	info := &skepv1.TokenInfo{Id: r.GetId(), Created: r.GetMeta().GetCreatedAt(), Labels: r.GetAnnotations().GetLabels()}
	t, err := pki.Limited(r)
	if err != nil {
		info.Void = err.Error()
		return info
	}
	info.Role = strings.TrimPrefix(t.GetRole(), "swarm-")
	info.Expires, info.Uses, info.Used = t.GetExpires(), t.GetUses(), t.GetUsed()
	info.Void = pki.InvalidReason(t, s.Cluster().GetRootCa(), now)
	return info
}

// ListTokens describes all limited tokens, in order of expiry.
func (o *Server) ListTokens(ctx context.Context, _ *skepv1.ListTokensRequest) (*skepv1.ListTokensResponse, error) {
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(skepv1.ListTokensResponse)
	for _, r := range tokens(s) {
		resp.Tokens = append(resp.Tokens, tokenInfo(s, r, time.Now()))
	}
	slices.SortFunc(resp.Tokens, func(a, b *skepv1.TokenInfo) int {
		return cmp.Or(a.GetExpires().AsTime().Compare(b.GetExpires().AsTime()), cmp.Compare(a.GetId(), b.GetId()))
	})
	return resp, nil
}

// RemoveToken revokes a limited token.
func (o *Server) RemoveToken(ctx context.Context, req *skepv1.RemoveTokenRequest) (*skepv1.RemoveTokenResponse, error) {
	if err := txn.RequireID(req.GetId()); err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(skepv1.RemoveTokenResponse)
	err := o.state.Update(ctx, func(tx *store.Tx) error {
		var found []string
		for _, r := range tokens(tx.Snapshot()) {
			if strings.HasPrefix(r.GetId(), req.GetId()) {
				found = append(found, r.GetId())
			}
		}
		switch len(found) {
		case 0:
			return model.NotFoundError("join token", req.GetId())
		case 1:
			resp.Id = found[0]
			return tx.Remove(model.Resources, found[0])
		default:
			return model.Invalidf("join token %s is ambiguous (%d matches found)", req.GetId(), len(found))
		}
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}
