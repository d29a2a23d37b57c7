package local

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
)

// unnamed is how a container is called before it has a name.
const unnamed = "without a name"

// Labels of containers that docker compose makes.
const (
	composeProject = "com.docker.compose.project"
	composeService = "com.docker.compose.service"
)

// admit rejects a container that violates the swarm's admission rules, and returns their warnings.
func (a *API) admit(ctx context.Context, name string, req *createRequest) ([]string, error) {
	if a.cfg.Trust == nil {
		return nil, nil
	}
	rules := a.cfg.Trust.Admission()
	if len(rules.GetRules()) == 0 {
		return nil, nil
	}
	spec, asRoot := asService(cmp.Or(name, unnamed), req), false
	if image, err := a.engine.InspectImage(ctx, req.Image); err == nil && image.Config != nil { // else the client pulls it, and asks again
		root, _ := admissionrules.StartsAs(image.Config.User)
		asRoot = root || image.Config.User == ""
		if names := slices.Concat(image.RepoTags, image.RepoDigests); len(names) > 0 &&
			strings.HasPrefix(strings.TrimPrefix(image.ID, "sha256:"), strings.TrimPrefix(req.Image, "sha256:")) {
			spec.Task.GetContainer().Image = names[0] // it was named by its id
		}
	}
	found := admissionrules.Set{Admission: rules}.CheckContainer(spec, asRoot)
	subject := spec.GetAnnotations().GetName()
	return admissionrules.Warnings(subject, found), admissionrules.Refusal(subject, found)
}

// asService describes a container as the service that would make it, as far as rules look at it. One that docker
// compose makes has the name that its service would have in a stack.
func asService(name string, req *createRequest) *api.ServiceSpec {
	if project, service := req.Labels[composeProject], req.Labels[composeService]; project != "" && service != "" {
		name = project + "_" + service
	}
	host := req.HostConfig
	c := &api.ContainerSpec{Image: req.Image, User: req.User, CapabilityAdd: host.CapAdd}
	if host.Privileged {
		c.CapabilityAdd = []string{"ALL"}
	}
	if host.PidsLimit != nil {
		c.PidsLimit = *host.PidsLimit
	}
	for _, bind := range host.Binds {
		source, rest, some := strings.Cut(bind, ":")
		if some && path.IsAbs(source) {
			_, options, _ := strings.Cut(rest, ":")
			c.Mounts = append(c.Mounts, &api.Mount{Type: api.Mount_BIND, Source: source, Readonly: strings.Contains(","+options+",", ",ro,")})
		}
	}
	for _, m := range host.Mounts {
		switch {
		case m.Type == mount.TypeBind:
			c.Mounts = append(c.Mounts, &api.Mount{Type: api.Mount_BIND, Source: m.Source, Readonly: m.ReadOnly})
		case m.Type == mount.TypeImage:
			c.Mounts = append(c.Mounts, &api.Mount{
				Type: api.Mount_VOLUME, Source: m.Source,
				VolumeOptions: &api.Mount_VolumeOptions{DriverConfig: &api.Driver{Name: imagespec.ImageVolumes}},
			})
		case m.Type == mount.TypeVolume && m.VolumeOptions != nil && m.VolumeOptions.DriverConfig != nil:
			d := m.VolumeOptions.DriverConfig
			c.Mounts = append(c.Mounts, &api.Mount{
				Type: api.Mount_VOLUME, Source: m.Source,
				VolumeOptions: &api.Mount_VolumeOptions{DriverConfig: &api.Driver{Name: d.Name, Options: d.Options}},
			})
		}
	}
	spec := &api.ServiceSpec{
		Annotations: &api.Annotations{Name: name, Labels: req.Labels},
		Task: &api.TaskSpec{
			Runtime:   &api.TaskSpec_Container{Container: c},
			Resources: &api.ResourceRequirements{Limits: &api.Resources{NanoCpus: cmp.Or(host.NanoCPUs, host.CPUQuota), MemoryBytes: host.Memory}},
		},
		Endpoint: new(api.EndpointSpec),
	}
	if host.NetworkMode.IsHost() {
		spec.Task.Networks = []*api.NetworkAttachmentConfig{{Target: string(host.NetworkMode)}}
	}
	for _, bindings := range host.PortBindings {
		for _, b := range bindings {
			first, _, _ := strings.Cut(b.HostPort, "-")
			if port, err := strconv.ParseUint(first, 10, 16); err == nil { // else the node chooses one
				spec.Endpoint.Ports = append(spec.Endpoint.Ports, &api.PortConfig{PublishedPort: uint32(port)})
			}
		}
	}
	return spec
}
