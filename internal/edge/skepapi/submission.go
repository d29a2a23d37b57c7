package skepapi

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/moby/moby/api/pkg/authconfig"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
	"github.com/skep-dev/skep/internal/edge/imageresolve"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// startDeployment converts the specs of a deployment, resolves their images, and passes it to the leader.
func (a *API) startDeployment(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, body *client.DeploymentRequest,
) (*skepv1.StartDeploymentResponse, error) {
	req := &skepv1.StartDeploymentRequest{
		Stack: r.PathValue("name"), From: authz.CallerOf(ctx).From, ProtectJobs: body.ProtectJobs, SummaryId: body.SummaryID,
		Options: &skepv1.DeploymentOptions{
			Prune: body.Prune, Keep: body.Keep, Overwrite: body.Overwrite, Timeout: durationpb.New(body.Timeout), Message: body.Message,
			SkipBackup: body.SkipBackup,
		},
	}
	names, err := checkDeployment(req.GetStack(), body)
	err = cmp.Or(err, deployments.CheckMessage(body.Message))
	if err != nil {
		return nil, err
	}
	authz.SetChange(ctx, "services: "+strings.Join(names, ", "))
	specs := make([]*api.ServiceSpec, len(names))
	for i, s := range body.Services {
		specs[i], err = convert.StoreServiceSpec(s.Spec, nil)
		if err != nil {
			return nil, err
		}
		req.Definitions = append(req.Definitions, definitionOf(body, s))
	}
	warnings, errs := make([][]string, len(specs)), make([]error, len(specs))
	imageresolve.ForEach(specs, func(i int, spec *api.ServiceSpec) {
		warnings[i], errs[i] = a.completeDefinition(ctx, api.NewControlClient(leader), req.GetDefinitions()[i], spec)
	})
	if err := cmp.Or(errs...); err != nil {
		return nil, err
	}
	for i, s := range body.Services {
		service := &skepv1.DeploymentService{
			Name: names[i], Images: imagespec.ImagesOf(specs[i].GetTask().GetContainer()), Reason: s.Reason,
			HasFailureAction: s.Spec.UpdateConfig != nil && s.Spec.UpdateConfig.FailureAction != "",
		}
		volumes.Announce(service, specs[i])
		req.Services = append(req.Services, service)
	}
	req.Digest = digestOf(req)
	req.GivenVariables = map[string]*skepv1.VariableNames{}
	for service, names := range body.GivenVariables {
		req.GivenVariables[service] = &skepv1.VariableNames{Names: names}
	}
	resp, err := skepv1.NewDeploymentsClient(leader).StartDeployment(ctx, req)
	if err == nil {
		resp.Warnings = slices.Concat(warnings...)
	}
	return resp, err
}

// checkDeployment validates a request, and returns the names of its services.
func checkDeployment(stack string, body *client.DeploymentRequest) (names []string, err error) {
	if body.Timeout < 0 {
		return nil, model.Invalidf("stack %s: the timeout of the deployment must not be negative", stack)
	}
	if err := deployments.CheckSize(stack, len(body.Services), 0); err != nil {
		return nil, err
	}
	var keys []string
	for _, s := range body.Services {
		name := s.Spec.Name
		switch {
		case name == "" || s.Key == "" || slices.Contains(names, name) || slices.Contains(keys, s.Key):
			return nil, model.Invalidf("service %q: each service needs a Key and a name of its own", name)
		case s.Spec.Labels[stackname.Label] != stack:
			return nil, model.Invalidf("service %s: its label %s must be %s", name, stackname.Label, stack)
		}
		names, keys = append(names, name), append(keys, s.Key)
	}
	return names, nil
}

// definitionOf converts a service without its spec. It omits dependencies that are not deployed, such as those of
// another profile.
func definitionOf(body *client.DeploymentRequest, s client.DeploymentService) *skepv1.ServiceDefinition {
	definition := &skepv1.ServiceDefinition{
		Name: s.Spec.Name, Key: s.Key, RegistryAuth: s.RegistryAuth, Replaces: s.Replaces, Unchanged: s.Unchanged, Unresolved: s.Unresolved,
	}
	for _, key := range s.After {
		if at := slices.IndexFunc(body.Services, func(other client.DeploymentService) bool { return other.Key == key }); at >= 0 {
			definition.Dependencies = append(definition.Dependencies, &skepv1.ServiceDefinition_Dependency{
				Name: body.Services[at].Spec.Name, Completes: slices.Contains(s.AfterEnd, key), Optional: slices.Contains(s.Optional, key),
			})
		}
	}
	return definition
}

// completeDefinition resolves the images of a spec, and stores it in its definition. If the service is still the one that
// the client has seen, the definition gets the digest by which the leader knows it.
func (a *API) completeDefinition(
	ctx context.Context, c api.ControlClient, definition *skepv1.ServiceDefinition, spec *api.ServiceSpec,
) (warnings []string, err error) {
	old, err := cluster.FindService(ctx, c, definition.GetName(), false)
	if err != nil && model.KindOf(wire.FromStatus(err)) == model.Unavailable {
		return nil, err
	}
	if err != nil || model.NameOf(old) != definition.GetName() { // the write reports any error but that of a new service
		old = nil
	}
	if old != nil && definition.GetReplaces() == client.SpecDigest(convert.DockerService(old).Spec) {
		definition.Replaces = deployments.SpecDigest(old)
	}
	if container := spec.GetTask().GetContainer(); container != nil {
		warnings, err = a.prepareImages(ctx, definition, old.GetSpec(), spec)
		if err != nil {
			return nil, err
		}
		container.PullOptions, spec.Task.ForceUpdate = nil, 0
	}
	definition.Spec, err = proto.MarshalOptions{Deterministic: true}.Marshal(spec)
	return warnings, err
}

// prepareImages does for the images of a service what its update would do on this manager, and names its
// anonymous volumes.
func (a *API) prepareImages(
	ctx context.Context, definition *skepv1.ServiceDefinition, old, spec *api.ServiceSpec,
) (warnings []string, err error) {
	container := spec.GetTask().GetContainer()
	spec.Task.ForceUpdate = old.GetTask().GetForceUpdate()
	container.PullOptions = old.GetTask().GetContainer().GetPullOptions()
	var request imageresolve.Request
	if login := definition.GetRegistryAuth(); login != "" {
		request.Auth, err = authconfig.Decode(login)
		if err != nil {
			return nil, model.Wrap(model.Invalid, err, "read RegistryAuth of service "+definition.GetName())
		}
		container.PullOptions = &api.ContainerSpec_PullOptions{RegistryAuth: login}
	}
	if definition.GetUnchanged() {
		warnings = append(a.Images.Preview(ctx, old, spec, request), a.Images.Refresh(ctx, spec)...)
	} else {
		_, prepared, err := a.Images.Prepare(ctx, old, spec, request)
		if err != nil {
			return nil, err
		}
		warnings = prepared.Warnings
	}
	_, err = a.Images.NameVolumes(ctx, old, spec, request)
	return warnings, err
}

// digestOf identifies what a deployment deploys, regardless of what the swarm has now. Specs refer to secrets and configs
// by ID, which changes with their content.
func digestOf(req *skepv1.StartDeploymentRequest) string {
	content := &skepv1.StartDeploymentRequest{
		Options: &skepv1.DeploymentOptions{Prune: req.GetOptions().GetPrune(), Keep: req.GetOptions().GetKeep()},
	}
	for _, d := range req.GetDefinitions() {
		content.Definitions = append(content.Definitions,
			&skepv1.ServiceDefinition{Key: d.GetKey(), Spec: d.GetSpec(), Dependencies: d.GetDependencies()})
	}
	data, _ := proto.MarshalOptions{Deterministic: true}.Marshal(content) // its texts were decoded from JSON
	return fmt.Sprintf("%x", sha256.Sum256(data))
}
