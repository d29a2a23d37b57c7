package dockerapi

import (
	"context"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/redact"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
)

// redacts reports whether the caller may not read what containers are given or print.
func redacts(ctx context.Context) bool { return !authz.CallerOf(ctx).Role.Includes(users.Viewer) }

// serviceFor converts a service as the caller may see it.
func serviceFor(ctx context.Context, s *api.Service) swarm.Service {
	if redacts(ctx) {
		s = redact.Copy(s)
		dropVariables(ctx, s.GetSpec().GetTask(), s.GetPreviousSpec().GetTask())
	}
	return convert.DockerService(s)
}

// taskFor converts a task as the caller may see it.
func taskFor(ctx context.Context, t *api.Task) swarm.Task {
	if redacts(ctx) {
		t = redact.Copy(t)
		dropVariables(ctx, t.GetSpec())
	}
	return convert.DockerTask(t)
}

// dropVariables also removes the names of environment variables, which only auditors need.
func dropVariables(ctx context.Context, specs ...*api.TaskSpec) {
	for _, spec := range specs {
		if c := spec.GetContainer(); c != nil && authz.CallerOf(ctx).Role != users.Auditor {
			c.Env = nil
		}
	}
}

// survivesRedaction reports whether an event is for callers that get redacted objects. The events of containers quote
// commands.
func survivesRedaction(m events.Message) bool {
	return m.Scope == "swarm" && (m.Type == events.ServiceEventType || m.Type == events.NodeEventType || m.Type == events.NetworkEventType)
}
