package gitstacks

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// RotateGit replaces the token or the deploy key of a stack. The old one stays in use unless the new one works.
func (o *Server) RotateGit(ctx context.Context, req *skepv1.RotateGitRequest) (*skepv1.GitInfo, error) {
	stack := req.GetStack()
	s, err := o.state.Commit(ctx, func(tx *store.Tx) error {
		r := gitsource.Records().Get(tx.Snapshot(), stack)
		if r == nil {
			return notFound(stack)
		}
		if err := o.replaceCredential(r, req.GetToken()); err != nil {
			return err
		}
		return gitsource.Records().Put(tx, o.random, stack, r)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return describe(s, gitsource.Records().Get(s, stack)), nil
}

func (o *Server) replaceCredential(r *skepv1.GitRecord, token string) error {
	switch stack, usesSSH := r.GetSource().GetStack(), gitsource.UsesSSH(r.GetSource()); {
	case usesSSH && token != "":
		return model.Invalidf("stack %s uses SSH, which takes no token: `skep git rotate %[1]s` replaces its deploy key", stack)
	case usesSSH:
		return o.newDeployKey(r)
	case token == "":
		return model.Invalidf("stack %s uses HTTPS, and has no deploy key: run `skep git rotate %[1]s --token-file FILE`", stack)
	}
	gitsource.ReplaceToken(r, token)
	r.PlanRequest++
	return checkCredentials(r.GetSource(), token)
}
