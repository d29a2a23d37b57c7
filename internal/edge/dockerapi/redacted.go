package dockerapi

import (
	"context"
	"strings"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/redact"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
)

// shownTo returns an object as the caller may see it.
func shownTo[M proto.Message](ctx context.Context, m M) M {
	switch role := authz.CallerOf(ctx).Role; {
	case role.ReadsValues():
		return m
	case role == users.Viewer:
		return redact.Settings(m)
	default:
		return redact.Copy(m)
	}
}

// serviceFor converts a service as the caller may see it.
func serviceFor(ctx context.Context, s *api.Service) swarm.Service {
	s = shownTo(ctx, s)
	dropVariables(ctx, s.GetSpec().GetTask(), s.GetPreviousSpec().GetTask())
	return convert.DockerService(s)
}

// taskFor converts a task as the caller may see it.
func taskFor(ctx context.Context, t *api.Task) swarm.Task {
	t = shownTo(ctx, t)
	dropVariables(ctx, t.GetSpec())
	return convert.DockerTask(t)
}

// dropVariables also removes the names of environment variables from the result of shownTo, unless a user reads it.
func dropVariables(ctx context.Context, specs ...*api.TaskSpec) {
	for _, spec := range specs {
		if c := spec.GetContainer(); c != nil && authz.CallerOf(ctx).Role < users.Auditor {
			c.Env = nil
		}
	}
}

// eventFor returns an event as a role may see it, if at all. The events of execs quote their commands.
func eventFor(role users.Role, m events.Message) (_ events.Message, isVisible bool) {
	if action, _, hasCommand := strings.Cut(string(m.Action), ": "); hasCommand && strings.HasPrefix(action, "exec_") && !role.ReadsValues() {
		m.Action = events.Action(action + ": " + redact.Hidden)
	}
	return m, role.Includes(users.Viewer) || survivesRedaction(m)
}

// survivesRedaction reports whether an event is for auditors and for discovery, which read no containers.
func survivesRedaction(m events.Message) bool {
	return m.Scope == "swarm" && (m.Type == events.ServiceEventType || m.Type == events.NodeEventType || m.Type == events.NetworkEventType)
}
