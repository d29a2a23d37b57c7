package dockerapi

import (
	"bytes"
	"io"
	"net/http"
	"regexp"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// Container endpoints are served locally. If the container is not on this node, a manager looks
// for a task that owns it and forwards the request to that task's node.

// maxRepeated bounds the body of a request that may have to be read twice.
const maxRepeated = 1 << 20

// elsewhere makes a node's handler of a route serve the containers of tasks on other nodes too.
func (a *API) elsewhere(route httpapi.Route) httpapi.Handler {
	h, pattern := route.Handler, route.Path()
	isContainer := strings.HasPrefix(pattern, "/containers/{name...}")
	if !isContainer && !strings.HasPrefix(pattern, "/exec/{id}") {
		return h
	}
	return func(w http.ResponseWriter, r *http.Request) error {
		sees := authz.ViewOf(r.Context())
		if sees != nil && isContainer {
			return a.serveScoped(w, r, sees, &route)
		}
		body := &repeated{ReadCloser: r.Body}
		r.Body = body
		err := h(w, r)
		if !isMissing(err) || httpapi.Begun(w) || !body.again() {
			return err
		}
		if !isContainer {
			if place, ok := a.execs.find(r.PathValue("id")); ok && (sees == nil || sees.Scope.Holds(place.service)) {
				return a.forward(w, r, pattern, place)
			}
			return err
		}
		typed := r.PathValue("name")
		cursor, notManager := a.manager.Follow()
		if notManager != nil {
			return a.askManager(typed, err)
		}
		// `docker inspect` tries containers first and tasks last, so a task id must not resolve to a container.
		t, found := findContainer(cursor.Snapshot(), typed, route.Pattern != "GET /containers/{name...}/json")
		switch {
		case found != nil:
			return found
		case t == nil:
			return err
		}
		id := t.GetStatus().GetContainer().GetContainerId()
		if t.GetNodeId() == a.swarm.Status().NodeID {
			if typed == id {
				return err
			}
			r.SetPathValue("name", id)
			return h(w, r)
		}
		return a.serveElsewhere(w, r, &route, newPlace(cursor.Snapshot(), t))
	}
}

// serveElsewhere has another node serve a route about the container of a task there.
func (a *API) serveElsewhere(w http.ResponseWriter, r *http.Request, route *httpapi.Route, at place) error {
	pattern := route.Path()
	typed := r.PathValue("name")
	authz.SetObject(r.Context(), typed+" on node "+at.node)
	if strings.HasSuffix(pattern, "/attach/ws") {
		return model.Errorf(model.Unimplemented,
			"container %s is on node %s: attach there by WebSocket, or from here by POST /containers/%s/attach", typed, at.node, typed)
	}
	if !route.Remote {
		return model.Errorf(model.Conflict, "container %s belongs to task %s on node %s and is managed by the swarm: "+
			"use `skep scale`, or `skep restart %s`, which replaces the service's tasks",
			typed, at.task, at.node, at.service)
	}
	return a.forward(w, r, pattern, at)
}

// isMissing reports whether a node says that it has no such container or exec. That a container has
// no such file is another error.
func isMissing(err error) bool {
	return model.KindOf(err) == model.NotFound &&
		(strings.HasPrefix(err.Error(), "No such container: ") || strings.HasPrefix(err.Error(), "No such exec instance: "))
}

// taskLike matches the names of tasks' containers, their ids, and those of tasks.
var taskLike = regexp.MustCompile(`^/?(.+\.[0-9a-z]+\.)?[0-9a-z]{25}$|^[0-9a-f]{12}$|^[0-9a-f]{64}$`)

// askManager extends a worker's not-found error with a hint to ask a manager.
func (a *API) askManager(typed string, missing error) error {
	if a.swarm.Status().LocalNodeState != swarm.LocalNodeStateActive || !taskLike.MatchString(typed) {
		return missing
	}
	return model.Errorf(model.NotFound,
		"%w. This node knows its own containers only; ask a manager for those of tasks on other nodes", missing)
}

// place is where a container is.
type place struct {
	nodeID, node string
	containerID  string
	// task and service are the names of what it belongs to.
	task, service string
}

func newPlace(s *store.Snapshot, t *api.Task) place {
	node := s.Node(t.GetNodeId()).GetDescription().GetHostname()
	if node == "" {
		node = t.GetNodeId()
	}
	return place{
		nodeID: t.GetNodeId(), node: node, containerID: t.GetStatus().GetContainer().GetContainerId(),
		task: model.TaskName(t), service: t.GetServiceAnnotations().GetName(),
	}
}

// findContainer returns the task whose container a user means, nil for none: by the container's id
// or name, the service and slot of a running task ("web.2"), a unique beginning of the container's
// id, and with taskIDs also of the task's.
func findContainer(s *store.Snapshot, typed string, taskIDs bool) (*api.Task, error) {
	typed = strings.TrimPrefix(typed, "/")
	dot := strings.LastIndexByte(typed, '.')
	if t := s.Task(typed[dot+1:]); t != nil && hasContainer(t) && (dot < 0 && taskIDs || dot > 0 && model.TaskName(t) == typed) {
		return t, nil
	}
	if dot > 0 {
		return inSlot(s, typed[:dot], typed[dot+1:]), nil
	}
	var found *api.Task
	for t := range s.Tasks() {
		if !hasContainer(t) {
			continue
		}
		id := t.GetStatus().GetContainer().GetContainerId()
		if id == typed || t.GetAnnotations().GetName() == typed {
			return t, nil
		}
		if strings.HasPrefix(id, typed) || taskIDs && strings.HasPrefix(t.GetId(), typed) {
			if found != nil {
				return nil, model.Errorf(model.Invalid, "Multiple IDs found with provided prefix: %s", typed)
			}
			found = t
		}
	}
	return found, nil
}

func hasContainer(t *api.Task) bool { return t.GetStatus().GetContainer().GetContainerId() != "" }

// inSlot returns the newest running task of a service in a slot, or for a global service on a node.
func inSlot(s *store.Snapshot, service, slot string) (found *api.Task) {
	for t := range s.TasksByService(s.IDByName(model.Services, service)) {
		if t.GetStatus().GetState() != api.TaskState_RUNNING || !hasContainer(t) || model.TaskName(t) != service+"."+slot+"."+t.GetId() {
			continue
		}
		if found == nil || t.GetMeta().GetVersion().GetIndex() > found.GetMeta().GetVersion().GetIndex() {
			found = t
		}
	}
	return found
}

// repeated is a request's body that can be read again from its beginning.
type repeated struct {
	io.ReadCloser

	had  bytes.Buffer
	over bool // more was read than is kept
}

// Read implements [io.Reader].
func (b *repeated) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.over = b.over || b.had.Len()+n > maxRepeated
	if !b.over {
		b.had.Write(p[:n])
	}
	return n, err
}

// again goes back to the beginning, which only works once, and reports whether it could.
func (b *repeated) again() bool {
	if b.over {
		return false
	}
	b.ReadCloser = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(bytes.Clone(b.had.Bytes())), b.ReadCloser), b.ReadCloser}
	b.over = true
	return true
}
