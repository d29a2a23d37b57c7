package skepapi

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/users"
	"github.com/skep-dev/skep/internal/core/volumes"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/imageresolve"
)

// maxReportBody leaves room for a part of a log in base64, and for the warnings.
const maxReportBody = 1 << 20

func (a *API) deploymentEndpoints() []Endpoint {
	return []Endpoint{
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/stacks/{name}/deployment", Deploys: true, Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "started a deployment of",
			Doc: "Has the leader deploy services as the caller, each once its dependencies are ready. Joins an identical deployment " +
				"that is running, and replaces any other.",
		}, a.startDeployment),
		onLeader(a, Endpoint{
			Pattern: "GET /skep/v1/stacks/{name}/deployments/{id}", Role: users.Operator, Scope: httpapi.Filtered,
			Doc:   "Returns a deployment that is running or has ended recently.",
			Query: []Param{{"version", Integer, "Waits up to five seconds for a version other than this one."}},
		}, getDeployment),
		a.watchDeploymentEndpoint(),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/deployments", Role: users.Viewer, Scope: httpapi.Filtered,
			Doc:   "Lists the summaries of deployments, the newest first. Viewers get them without errors and warnings.",
			Query: []Param{{"stack", String, "Lists the last twenty of this stack, instead of the newest of each."}},
		}, skepv1.NewDeploymentsClient, skepv1.DeploymentsClient.ListDeployments, func(r *http.Request, req *skepv1.ListDeploymentsRequest) {
			req.Stack = r.URL.Query().Get("stack")
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/stacks/{name}/summaries/{id}", Role: users.Operator, Scope: httpapi.Filtered,
			Audit: httpapi.AuditNothing, MaxBody: maxReportBody,
			Doc: "Creates or updates the summary of the caller's deployment, and appends to its log.",
		}, skepv1.NewDeploymentsClient, skepv1.DeploymentsClient.ReportDeployment, func(r *http.Request, req *skepv1.ReportDeploymentRequest) {
			req.Stack, req.Id = r.PathValue("name"), r.PathValue("id")
		}),
		onLeader(a, Endpoint{
			Pattern: "GET /skep/v1/stacks/{name}/summaries/{id}/log", Role: users.Operator, Scope: httpapi.Filtered,
			Doc: "Returns the summary and the log of a deployment.",
			Query: []Param{
				{"attempt", String, "That of the previous response."}, {"offset", Integer, "That of the previous response, to get only what is new."},
			},
		}, getDeploymentLog),
		forward(a, Endpoint{
			Pattern: "DELETE /skep/v1/stacks/{name}/deployment", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "canceled the deployment of",
			Doc:     "Stops the deployment that the leader runs, or dismisses one that failed. Services that it has deployed remain.",
			Query:   []Param{{"id", String, "Leaves any deployment but this one alone."}},
		}, skepv1.NewDeploymentsClient, skepv1.DeploymentsClient.CancelDeployment, func(r *http.Request, req *skepv1.CancelDeploymentRequest) {
			req.Stack, req.Id = r.PathValue("name"), r.URL.Query().Get("id")
		}),
	}
}

func getDeployment(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, _ *noBody,
) (*skepv1.GetDeploymentResponse, error) {
	req := &skepv1.GetDeploymentRequest{Stack: r.PathValue("name"), Id: r.PathValue("id")}
	if err := readNumbers(r, map[string]*uint64{"version": &req.Version}); err != nil {
		return nil, err
	}
	return skepv1.NewDeploymentsClient(leader).GetDeployment(ctx, req)
}

func getDeploymentLog(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, _ *noBody,
) (*skepv1.GetDeploymentLogResponse, error) {
	req := &skepv1.GetDeploymentLogRequest{Stack: r.PathValue("name"), Id: r.PathValue("id"), Attempt: r.URL.Query().Get("attempt")}
	if err := readNumbers(r, map[string]*uint64{"offset": &req.Offset}); err != nil {
		return nil, err
	}
	return skepv1.NewDeploymentsClient(leader).GetDeploymentLog(ctx, req)
}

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
	if err = cmp.Or(err, deployments.CheckMessage(body.Message)); err != nil {
		return nil, err
	}
	authz.SetChange(r, "services: "+strings.Join(names, ", "))
	specs := make([]*api.ServiceSpec, len(names))
	for i, s := range body.Services {
		if specs[i], err = convert.StoreServiceSpec(s.Spec, nil); err != nil {
			return nil, err
		}
	}
	warnings, errs := make([][]string, len(specs)), make([]error, len(specs))
	imageresolve.ForEach(specs, func(i int, spec *api.ServiceSpec) {
		warnings[i], errs[i] = a.prepareImages(ctx, api.NewControlClient(leader), &body.Services[i], spec)
	})
	if err := cmp.Or(errs...); err != nil {
		return nil, err
	}
	for i, s := range body.Services {
		definition, err := json.Marshal(s)
		if err != nil {
			return nil, model.Wrap(model.Invalid, err, "encode service "+names[i])
		}
		service := &skepv1.DeploymentService{
			Name: names[i], Definition: definition,
			Images:           imagespec.ImagesOf(specs[i].GetTask().GetContainer()),
			HasFailureAction: s.Spec.UpdateConfig != nil && s.Spec.UpdateConfig.FailureAction != "",
		}
		volumes.Announce(service, specs[i])
		req.Services = append(req.Services, service)
	}
	req.Digest = digestOf(body)
	resp, err := skepv1.NewDeploymentsClient(leader).StartDeployment(ctx, req)
	if err == nil {
		resp.Warnings = slices.Concat(warnings...)
	}
	return resp, err
}

// checkDeployment validates a request, and returns the names of its services.
func checkDeployment(stack string, body *client.DeploymentRequest) (names []string, err error) {
	switch {
	case len(body.Services) == 0:
		return nil, model.Invalidf("stack %s: the deployment has no services", stack)
	case body.Timeout < 0:
		return nil, model.Invalidf("stack %s: the timeout of the deployment must not be negative", stack)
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

// prepareImages does for a service what its update would do on this manager, and stores the resolved images in s. spec is
// the converted spec of s.
func (a *API) prepareImages(
	ctx context.Context, c api.ControlClient, s *client.DeploymentService, spec *api.ServiceSpec,
) (warnings []string, err error) {
	container := spec.GetTask().GetContainer()
	if container == nil {
		return nil, nil
	}
	old, err := cluster.FindService(ctx, c, s.Spec.Name, false)
	if err != nil || model.NameOf(old) != s.Spec.Name { // the write reports any error but that of a new service
		old = nil
	}
	spec.Task.ForceUpdate = old.GetSpec().GetTask().GetForceUpdate()
	container.PullOptions = old.GetSpec().GetTask().GetContainer().GetPullOptions()
	var request imageresolve.Request
	if s.RegistryAuth != "" {
		if request.Auth, err = authconfig.Decode(s.RegistryAuth); err != nil {
			return nil, model.Wrap(model.Invalid, err, "read RegistryAuth of service "+s.Spec.Name)
		}
		container.PullOptions = &api.ContainerSpec_PullOptions{RegistryAuth: s.RegistryAuth}
	}
	if s.Unchanged {
		warnings = append(a.Images.Preview(ctx, old.GetSpec(), spec, request), a.Images.Refresh(ctx, spec)...)
	} else {
		_, prepared, err := a.Images.Prepare(ctx, old.GetSpec(), spec, request)
		if err != nil {
			return nil, err
		}
		warnings = prepared.Warnings
	}
	copyImages(&s.Spec.TaskTemplate, spec.GetTask())
	return warnings, nil
}

// copyImages gives a task spec the images and platforms of its converted form.
func copyImages(to *swarm.TaskSpec, from *api.TaskSpec) {
	to.ContainerSpec.Image = from.GetContainer().GetImage()
	for i, m := range from.GetContainer().GetMounts() {
		if imagespec.MountedImage(m) != "" {
			to.ContainerSpec.Mounts[i].Source = m.GetSource()
		}
	}
	if from.GetPlacement() == nil {
		return
	}
	to.Placement = cmp.Or(to.Placement, new(swarm.Placement))
	to.Placement.Platforms = nil
	for _, p := range from.GetPlacement().GetPlatforms() {
		to.Placement.Platforms = append(to.Placement.Platforms, swarm.Platform{Architecture: p.GetArchitecture(), OS: p.GetOs()})
	}
}

// digestOf identifies what a deployment deploys, regardless of what the swarm has now. Specs refer to secrets and configs
// by ID, which changes with their content.
func digestOf(body *client.DeploymentRequest) string {
	content := client.DeploymentRequest{Prune: body.Prune, Keep: body.Keep}
	for _, s := range body.Services {
		s.Spec.TaskTemplate.Placement = cmp.Or(s.Spec.TaskTemplate.Placement, new(swarm.Placement))
		content.Services = append(content.Services,
			client.DeploymentService{Key: s.Key, Spec: s.Spec, After: s.After, AfterEnd: s.AfterEnd, Optional: s.Optional})
	}
	data, _ := json.Marshal(content) // it was decoded from JSON
	return fmt.Sprintf("%x", sha256.Sum256(data))
}
