package deploy

import (
	"context"
	"fmt"
	"path"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/access/apigrant"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
)

// addHostname gives a new protected service a host name that outlasts its tasks, since programs such as RabbitMQ keep
// their data under it. An existing service keeps that name if it has it, even if it is no longer protected.
func (p *Deployment) addHostname(ctx context.Context, ready *readyService) (err error) {
	if !takesHostname(ready.spec) {
		return nil
	}
	name, wanted := model.StableHostname(ready.spec.Name), false
	if ready.before == nil {
		wanted, err = p.protects(ctx, ready.spec)
	} else if c := ready.before.Spec.TaskTemplate.ContainerSpec; c != nil {
		wanted = c.Hostname == name
	}
	if wanted {
		c := *ready.spec.TaskTemplate.ContainerSpec
		c.Hostname = name
		ready.spec.TaskTemplate.ContainerSpec = &c
	}
	return err
}

// takesHostname reports whether nothing in a spec sets the host name or depends on it. A program with an API socket
// looks up its own container by the default name.
func takesHostname(spec swarm.ServiceSpec) bool {
	c := spec.TaskTemplate.ContainerSpec
	hasSocket := spec.Labels[apigrant.Label] != "" || slices.ContainsFunc(c.Mounts, mountsAPISocket)
	namedAfterHost := spec.Labels[containeropt.OptionLabel("uts")] == "host" ||
		slices.ContainsFunc(spec.TaskTemplate.Networks, func(a swarm.NetworkAttachmentConfig) bool { return a.Target == "host" })
	return c.Hostname == "" && !hasSocket && !namedAfterHost
}

// mountsAPISocket reports whether a mount is the node's API socket, or a directory in which it usually is.
func mountsAPISocket(m mount.Mount) bool {
	isSocket := func(file string) bool { return path.Base(file) == "docker.sock" || path.Base(file) == "skep.sock" }
	hasSocket := slices.Contains([]string{"/run", "/var/run"}, path.Clean(m.Source))
	return m.Type == mount.TypeBind && (isSocket(m.Source) || isSocket(m.Target) || hasSocket)
}

// protects reports whether the swarm has the tasks of a service wait for their data.
func (p *Deployment) protects(ctx context.Context, spec swarm.ServiceSpec) (bool, error) {
	stored, err := convert.StoreServiceSpec(spec, nil)
	if err != nil {
		return false, nil //nolint:nilerr // the plan reports an invalid spec
	}
	if !volumes.Protectable(stored) {
		return volumes.ProtectedByLabels(stored), nil
	}
	on, err := p.volumeProtection(ctx)
	if err != nil {
		return false, fmt.Errorf("read whether the swarm protects volumes: %w", err)
	}
	return on, nil
}
