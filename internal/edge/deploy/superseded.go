package deploy

import (
	"context"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	tags "github.com/skep-dev/skep/internal/core/follow"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
)

// noteDeployed records the spec of a service that has just been deployed, as the swarm has stored it.
func (p *Deployment) noteDeployed(ctx context.Context, key string) {
	if p.ready[key].skipped {
		return
	}
	// An error does not undo the deployment, and the wait reports it if it lasts.
	if s, err := p.docker.ServiceInspect(ctx, p.ids[key], client.ServiceInspectOptions{InsertDefaults: true}); err == nil {
		p.ready[key].deployed = &s.Service.Spec
	}
}

// superseded reports whether the service no longer has the deployed task spec. A rollback in progress is reported with
// its cause when it ends.
func (w *watch) superseded(s swarm.Service) bool {
	if w.deployed == nil || s.UpdateStatus != nil && s.UpdateStatus.State == swarm.UpdateStateRollbackStarted {
		return false
	}
	was, errWas := convert.StoreServiceSpec(*w.deployed, nil)
	is, errIs := convert.StoreServiceSpec(s.Spec, nil)
	follows := tags.Follows(is)
	return errWas == nil && errIs == nil && !proto.Equal(comparableTask(was, follows), comparableTask(is, follows))
}

// comparableTask returns a normalized task spec without what a restart or following an image tag changes.
func comparableTask(spec *api.ServiceSpec, follows bool) *api.TaskSpec {
	task := model.NormalTask(spec.GetTask())
	task.ForceUpdate = 0
	if c := task.GetContainer(); c != nil && follows {
		c.Image = tags.Tag(spec)
	}
	return task
}
