package dockerapi

import (
	"cmp"
	"context"
	"crypto/rand"

	"github.com/moby/moby/api/pkg/authconfig"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/imageresolve"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// ServiceChange creates, updates or removes a service.
type ServiceChange struct {
	// Old is nil for a new service. An update fails unless the service still has Version.
	Old     *api.Service
	Version *api.Version
	// Spec is nil for a removal. It may refer to networks by name. WriteService modifies it.
	Spec *api.ServiceSpec
	// Images has the credentials for its image. Without any, it keeps those of Old, or of the spec before that.
	Images             imageresolve.Request
	TakesPreviousLogin bool
	Rollback           api.UpdateServiceRequest_Rollback
}

// WriteService makes a change for the caller of ctx, and describes it in the audit record of that call. It returns the
// stored service, or nil after a removal. Docker's routes and the leader's deployments both write services with it.
func (a *API) WriteService(ctx context.Context, c api.ControlClient, change ServiceChange) (_ *api.Service, warnings []string, err error) {
	old, spec := change.Old, change.Spec
	authz.SetObject(ctx, cmp.Or(model.NameOf(old), spec.GetAnnotations().GetName()))
	if spec == nil {
		_, err := c.RemoveService(ctx, &api.RemoveServiceRequest{ServiceId: old.GetId()})
		return nil, nil, err
	}
	if err := a.completeSpec(ctx, c, change); err != nil {
		return nil, nil, err
	}
	ctx, images, err := a.images.Prepare(ctx, old.GetSpec(), spec, change.Images)
	if err != nil {
		return nil, nil, err
	}
	stored, err := storeService(ctx, c, change)
	if err != nil {
		return nil, nil, images.Annotate(err)
	}
	if old == nil {
		authz.SetObject(ctx, model.NameOf(stored))
	}
	a.auditService(ctx, old.GetSpec(), stored.GetSpec())
	warnings = append(images.Warnings, a.serviceWarnings(ctx, c, old.GetSpec(), stored.GetSpec())...)
	switch {
	case change.Rollback == api.UpdateServiceRequest_PREVIOUS:
		warnings = append(warnings, a.rollbackWarnings(ctx, old, stored)...)
	case old != nil || model.Replicas(spec) != 1: // the default
		warnings = append(warnings, autoscale.Warnings(spec, stored.GetSpec())...)
	}
	return stored, warnings, nil
}

// completeSpec gives the spec of a change its credentials, and the IDs of its networks, so that stored specs compare
// equal when nothing changed.
func (a *API) completeSpec(ctx context.Context, c api.ControlClient, change ServiceChange) (err error) {
	noteReferences(ctx, change.Spec)
	for _, n := range change.Spec.GetTask().GetNetworks() {
		n.Target, err = a.networkID(ctx, c, n.GetTarget())
		if err != nil {
			return err
		}
	}
	if change.Rollback != api.UpdateServiceRequest_PREVIOUS {
		a.auditService(ctx, change.Old.GetSpec(), change.Spec)
		return setLogin(change)
	}
	a.auditService(ctx, change.Old.GetSpec(), change.Old.GetPreviousSpec())
	if err := a.images.CheckPrevious(ctx, change.Old); err != nil {
		return err
	}
	return setLogin(change)
}

// setLogin stores the credentials of a change in its spec, in the form that agents decode.
func setLogin(change ServiceChange) error {
	container, source := change.Spec.GetTask().GetContainer(), change.Old.GetSpec()
	if change.TakesPreviousLogin {
		source = change.Old.GetPreviousSpec()
	}
	switch {
	case container != nil && change.Images.Auth != nil:
		encoded, err := authconfig.Encode(*change.Images.Auth)
		container.PullOptions = &api.ContainerSpec_PullOptions{RegistryAuth: encoded}
		return err
	case change.TakesPreviousLogin && source == nil:
		return model.Errorf(model.Internal, "service does not have a previous spec")
	case container != nil:
		container.PullOptions = model.Clone(source.GetTask().GetContainer().GetPullOptions())
	}
	return nil
}

// maxNames is how many random names are tried for a service that was given none.
const maxNames = 10

// storeService updates a service, or creates it, under a random name if it has none.
func storeService(ctx context.Context, c api.ControlClient, change ServiceChange) (*api.Service, error) {
	spec := change.Spec
	if change.Old != nil {
		resp, err := c.UpdateService(ctx, &api.UpdateServiceRequest{
			ServiceId: change.Old.GetId(), ServiceVersion: change.Version, Spec: spec, Rollback: change.Rollback,
		})
		return resp.GetService(), err
	}
	if spec.GetAnnotations().GetName() != "" {
		resp, err := c.CreateService(ctx, &api.CreateServiceRequest{Spec: spec})
		return resp.GetService(), err
	}
	for try := 1; ; try++ {
		name, err := docker.GenerateName(rand.Reader, func(string) bool { return false })
		if err != nil {
			return nil, err
		}
		spec.Annotations.Name = name
		resp, err := c.CreateService(ctx, &api.CreateServiceRequest{Spec: spec})
		if status.Code(err) != codes.AlreadyExists || try == maxNames {
			return resp.GetService(), err
		}
	}
}

// rollbackWarnings says what `docker service rollback` has kept.
func (a *API) rollbackWarnings(ctx context.Context, old, stored *api.Service) (warnings []string) {
	name := model.NameOf(old)
	var kept []*skepv1.KeptService
	if leader, err := cluster.Client(a.manager, skepv1.NewHistoryClient); err == nil {
		progress, _ := leader.GetRollout(ctx, &skepv1.GetRolloutRequest{ServiceId: old.GetId()}) // the rollback has succeeded all the same
		kept = progress.GetRollout().GetKept()
	}
	for _, setting := range kept {
		warnings = append(warnings, deployments.KeptText(setting)+": `skep rollback "+name+" REVISION --accept` rolls that back too")
	}
	keepsOnlyValues := history.Same(old.GetSpec(), stored.GetSpec()) && !history.Same(old.GetPreviousSpec(), stored.GetSpec())
	if keepsOnlyValues && len(kept) == 0 {
		warnings = append(warnings, "the last change of service "+name+" was a secret rotation, which a rollback keeps: "+
			"`skep secret rollback` restores the former value, and `skep rollback` the release before it")
	}
	return warnings
}
