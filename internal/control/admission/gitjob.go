package admission

import (
	"context"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// checkGitJob lets only admins create or change a job of `skep git`, whose API socket also returns the credentials of its
// repository. Operators may still scale, restart and remove it.
func checkGitJob(ctx context.Context, s *store.Snapshot, old, service *api.Service) error {
	name := model.NameOf(service)
	if !gitsource.IsJobName(name) || old != nil && admissionrules.SameProgram(old.GetSpec(), service.GetSpec()) {
		return nil
	}
	who := wire.PrincipalOf(ctx)
	access, err := users.AccessOf(s, who)
	if err != nil || access.Role >= users.Admin {
		return err
	}
	if old == nil {
		return model.Errorf(model.Denied, "permission denied: the name %s is reserved for the jobs of `skep git`: choose another", name)
	}
	return model.Errorf(model.Denied, "permission denied: service %s receives the credentials of a git repository, "+
		"so changing it needs the role admin, but %s has the role %s: ask an admin", name, who.GetWho(), access.Role)
}
