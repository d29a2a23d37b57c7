package scope

import (
	"context"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// AuthorizeRPC returns a function that authorizes every call that another manager makes on behalf of a user,
// against this manager's own state. So no RPC can bypass the swarm's user records.
func AuthorizeRPC(all replica.State) func(ctx context.Context, method string, rule *skepv1.Access) error {
	return func(ctx context.Context, method string, rule *skepv1.Access) error {
		p := wire.PrincipalOf(ctx)
		if p.GetUser() == "" {
			return nil
		}
		access, err := users.AccessOf(all.View(), p)
		if err != nil {
			return err
		}
		needs, _ := users.RoleNamed(strings.ToLower(rule.GetUser().String()))
		switch {
		case needs == users.NoRole:
			return model.Errorf(model.Denied, "permission denied: %s is only for nodes", method)
		case !access.Role.Includes(needs) && (access.Role == users.NoRole || needs != users.Viewer): // lower roles get redacted responses
			return model.Errorf(model.Denied, "permission denied: user %s has the role %s, but %s needs the role %s",
				p.GetUser(), access.Role, method, needs)
		case !rule.GetScoped() && !access.Scope.Whole():
			return model.Errorf(model.Denied, "permission denied: user %s has the scope %s, but %s is about the whole swarm: ask an admin",
				p.GetUser(), strings.Join(access.Scope.Stacks(), ", "), method)
		}
		return nil
	}
}

// AuthorizeLogs returns a function that rejects a log selector outside the calling user's scope. Objects outside
// the scope are reported as not found.
func AuthorizeLogs(all replica.State) func(ctx context.Context, selector *api.LogSelector) error {
	return func(ctx context.Context, selector *api.LogSelector) error {
		view, err := Of(ctx, all.View())
		if err != nil || view == nil {
			return err
		}
		s := all.View().For(view)
		for _, id := range selector.GetServiceIds() {
			if s.Service(id) == nil {
				return model.NotFoundError("service", id)
			}
		}
		for _, id := range selector.GetTaskIds() {
			if s.Task(id) == nil {
				return model.NotFoundError("task", id)
			}
		}
		if len(selector.GetNodeIds()) > 0 {
			return model.Errorf(model.Denied, "permission denied: the logs of whole nodes are for users of the whole swarm")
		}
		return nil
	}
}
