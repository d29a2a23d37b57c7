package authz

import (
	"context"
	"net/http"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
)

// Task is a task that calls the API through its socket.
type Task struct {
	ID, Name string
	// Node is the name of the node that it runs on.
	Node string
}

type taskKey struct{}

// WithTask returns a context whose requests are made by a task. The caller has verified that they come from its node.
func WithTask(ctx context.Context, t Task) context.Context {
	return context.WithValue(ctx, taskKey{}, t)
}

// taskOf returns the task that makes a request, with its current permissions.
func (a *Authorizer) taskOf(r *http.Request) (c Caller, ok bool) {
	t, ok := r.Context().Value(taskKey{}).(Task)
	if !ok {
		return Caller{}, false
	}
	// No user has this name, so code that knows only users denies the task.
	c = Caller{Who: "task " + t.Name, From: "node " + t.Node, User: "task " + t.Name, Task: t.ID}
	cursor, err := a.config.Manager.Follow()
	if err != nil {
		c.refusal = err
		return c, true
	}
	access, err := users.AccessOf(cursor.Snapshot(), &skepv1.Person{Task: t.ID})
	c.Role, c.Scope, c.refusal = access.Role, access.Scope, err
	return c, true
}
