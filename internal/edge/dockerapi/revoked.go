package dockerapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// This file ends the commands of users who lose access while they are attached.

// killTimeout bounds the attempt to end a command.
const killTimeout = 10 * time.Second

// guardExecs changes the routes of execs. When a user's connection is revoked, the command is killed if the user could no
// longer start it. Either way its client gets an error, since the exit code of a running command is 0.
func (a *API) guardExecs(routes []httpapi.Route) {
	var inspect, start, kill *httpapi.Route
	for pattern, route := range map[string]**httpapi.Route{
		"GET /exec/{id}/json": &inspect, "POST /exec/{id}/start": &start, "POST /exec/{id}/kill": &kill,
	} {
		i := slices.IndexFunc(routes, func(r httpapi.Route) bool { return r.Pattern == pattern })
		if i < 0 { // the node has no containers
			return
		}
		*route = &routes[i]
	}
	inspectExec, startExec := inspect.Handler, start.Handler
	start.Handler = func(w http.ResponseWriter, r *http.Request) error {
		id, revoked := r.PathValue("id"), authz.Revoked(r.Context())
		if revoked == nil {
			return startExec(w, r)
		}
		a.attached.add(id, revoked)
		request := r.Clone(context.WithoutCancel(r.Context()))
		stop := context.AfterFunc(revoked, func() {
			if lost, ok := errors.AsType[*authz.LostError](context.Cause(revoked)); ok {
				a.killExec(request, lost.Left, inspectExec, kill.Handler)
			}
		})
		defer func() {
			if revoked.Err() == nil && stop() {
				a.attached.remove(id)
			}
		}()
		return startExec(w, r)
	}
	inspect.Handler = func(w http.ResponseWriter, r *http.Request) error {
		if revoked, ok := a.attached.find(r.PathValue("id")); ok && revoked.Err() != nil {
			return model.Errorf(model.Denied, "the connection to the command was closed: %v", context.Cause(revoked))
		}
		return inspectExec(w, r)
	}
}

// killExec kills the command that a request has started, unless the permissions that are left allow it.
func (a *API) killExec(started *http.Request, left users.Access, inspect, kill httpapi.Handler) {
	ctx, cancel := context.WithTimeout(wire.WithPrincipal(started.Context(), nil), killTimeout) // the leader may no longer know the user
	defer cancel()
	call := func(method string, h httpapi.Handler) ([]byte, error) {
		r, w := started.Clone(ctx), &bufferedResponse{header: http.Header{}}
		r.Method, r.Body, r.ContentLength = method, http.NoBody, 0
		err := h(w, r)
		return w.Bytes(), err
	}
	if cursor, err := a.manager.Follow(); err == nil && left.Role == users.Operator && !left.Scope.Whole() {
		var exec container.ExecInspectResponse
		if data, err := call(http.MethodGet, inspect); err == nil && json.Unmarshal(data, &exec) == nil {
			if t, _ := findContainer(cursor.Snapshot(), exec.ContainerID, true); left.Scope.Holds(t.GetServiceAnnotations().GetName()) {
				return
			}
		}
	}
	if _, err := call(http.MethodPost, kill); err != nil {
		a.log.Warn("the command of a user who has lost access was not killed", slog.String("exec_id", started.PathValue("id")),
			slog.Any("error", err))
	}
}

// bufferedResponse keeps a response.
type bufferedResponse struct {
	bytes.Buffer

	header http.Header
	status int
}

// Header implements [http.ResponseWriter].
func (b *bufferedResponse) Header() http.Header { return b.header }

// WriteHeader implements [http.ResponseWriter].
func (b *bufferedResponse) WriteHeader(status int) { b.status = status }

// Flush implements [http.Flusher].
func (*bufferedResponse) Flush() {}
