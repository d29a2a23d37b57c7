package dockerapi

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/commandstream"
	"github.com/skep-dev/skep/internal/edge/dockerapi/local"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/imageresolve"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// This file authorizes the debug containers of `skep exec --image`. The node of the task runs them.

func (a *API) debugRoutes() []httpapi.Route {
	return []httpapi.Route{{
		Pattern: local.DebugPattern, Role: users.Admin, Scope: httpapi.OwnContainers, Audit: httpapi.AuditSession,
		Summary: "ran a debug container beside", Advice: local.ExecAdvice,
		Annotate: a.annotateElsewhere(httpapi.Route{Annotate: annotateDebug}), Handler: a.debugTask,
	}}
}

func annotateDebug(r *http.Request) {
	var asked commandstream.DebugRequest
	if httpapi.PeekJSON(r, &asked) == nil { // otherwise the handler refuses it
		auditDebug(r.Context(), &asked)
	}
}

func auditDebug(ctx context.Context, asked *commandstream.DebugRequest) {
	command := local.DescribeExec(&container.ExecCreateRequest{User: asked.User, Cmd: asked.Cmd})
	authz.SetChange(ctx, fmt.Sprintf("image: %.400s; %s", asked.Image, command))
}

func (a *API) debugTask(w http.ResponseWriter, r *http.Request) error {
	ctx := r.Context()
	var order local.DebugOrder
	if err := httpapi.ReadJSON(w, r, &order.DebugRequest); err != nil {
		return err
	}
	if len(order.Cmd) == 0 || order.Cmd[0] == "" {
		return model.Errorf(model.Invalid, "No exec command specified")
	}
	if _, err := reference.ParseNormalizedNamed(order.Image); err != nil {
		return model.Errorf(model.Invalid, "image %.100q: %w", order.Image, err)
	}
	cursor, err := a.manager.Follow()
	if err != nil {
		return err
	}
	s := cursor.Snapshot()
	t, err := debugTarget(ctx, s, r.PathValue("name"), order.User)
	if err != nil {
		return err
	}
	if err := a.admitDebugImage(ctx, t, &order); err != nil {
		return err
	}
	auditDebug(ctx, &order.DebugRequest) // with the digest
	data, err := json.Marshal(order)
	if err != nil {
		return err
	}
	r.Body, r.ContentLength, r.TransferEncoding = io.NopCloser(bytes.NewReader(data)), int64(len(data)), nil
	return a.forward(w, r, "/containers/{name...}/debug", newPlace(s, t))
}

// debugTarget returns the task that the caller has named, if the caller may run a debug container beside it as a user.
func debugTarget(ctx context.Context, s *store.Snapshot, typed, user string) (*api.Task, error) {
	visible, view := s, authz.ViewOf(ctx)
	if view != nil {
		visible = view.State
	}
	t, err := findContainer(visible, typed, true)
	if err != nil {
		return nil, err
	}
	if t == nil {
		return nil, docker.NoSuchContainer(typed)
	}
	authz.SetObject(ctx, model.TaskName(t))
	authz.SetService(ctx, t.GetServiceAnnotations().GetName())
	if view != nil {
		if err := admitTask(view, t); err != nil {
			return nil, err
		}
		if err := admitUser(view, t, user); err != nil {
			return nil, err
		}
	}
	if node := s.Node(t.GetNodeId()); feature.LevelOf(node.GetDescription()) < feature.LevelNewest {
		return nil, feature.Lacks(node)
	}
	return t, nil
}

// admitDebugImage applies the rules for the images of a task's service to that of an order, and completes the order
// with what the task's node needs to get the image.
func (a *API) admitDebugImage(ctx context.Context, t *api.Task, order *local.DebugOrder) error {
	service, own := t.GetServiceAnnotations().GetName(), t.GetSpec().GetContainer()
	c := &api.ContainerSpec{Image: order.Image}
	if logins.Registry(c.GetImage()) == logins.Registry(own.GetImage()) {
		c.PullOptions = own.GetPullOptions()
	}
	spec := &api.ServiceSpec{
		Annotations: &api.Annotations{Name: service}, Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: c}},
	}
	// The swarm forgets whose image a digest is some minutes after its last use, while nodes still have their copies.
	if authz.ViewOf(ctx) != nil && strings.Contains(order.Image, "@") {
		if _, err := a.images.Find(ctx, order.Image, imageresolve.Request{}); err != nil {
			return err
		}
	}
	ctx, prepared, err := a.images.Prepare(ctx, nil, spec, imageresolve.Request{})
	if err != nil {
		return err
	}
	s, err := a.images.AwaitKept(ctx, c.GetImage())
	if err != nil {
		return err
	}
	warnings, err := admission.CheckImage(ctx, s, spec)
	if err != nil {
		return err
	}
	verdict, err := a.images.Verdict(ctx, service, c.GetImage(), imageresolve.Request{})
	if err != nil {
		return err
	}
	if verdict.GetRefused() != "" {
		return model.Errorf(model.Denied, "%s", verdict.GetRefused())
	}
	order.Image, order.Warnings = c.GetImage(), append(prepared.Warnings, warnings...)
	if name, _, _ := strings.Cut(order.Image, "@"); verdict.GetDigest() != "" { // the node must run what was verified
		order.Image = name + "@" + verdict.GetDigest()
	}
	withLogin := logins.Given(s, &api.Task{ServiceAnnotations: spec.GetAnnotations(), Spec: spec.GetTask()})
	order.RegistryAuth = withLogin.GetSpec().GetContainer().GetPullOptions().GetRegistryAuth()
	return a.images.CopyKept(ctx, s, order.Image, t.GetNodeId())
}
