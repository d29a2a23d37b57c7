package agent

import (
	"context"
	"log/slog"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// An adopted service is pinned to a copy of Docker's image, which only nodes have. If no reachable node has it, its tasks
// run the original from the registry. That keeps its own digest, so other services that name the copy never get it.

// originalsOf returns the references that can replace an image of a task. There are none if it must be signed, because a
// signature is for one digest.
func originalsOf(task *api.Task, image string) []string {
	if signed, err := signatures.Check(task); err != nil || signed != "" || image != task.GetSpec().GetContainer().GetImage() {
		return nil
	}
	return imagecopies.Originals(task.GetServiceAnnotations(), image)
}

// pullForTask is pull for an image of a task. If that is a copy which the swarm cannot provide, it gets an original.
func (p *pulls) pullForTask(
	ctx context.Context, task *api.Task, engine Puller, spec *api.ContainerSpec, copied func(runtime.Progress), log *slog.Logger,
) error {
	lost, originals := p.pull(ctx, queueKey(task), engine, spec, copied, log), originalsOf(task, spec.GetImage())
	if model.KindOf(lost) != model.Unavailable || len(originals) == 0 || ctx.Err() != nil { // see fromAnywhere for the kind
		return lost
	}
	if firstPresent(ctx, engine, originals) != "" {
		return nil
	}
	release, err := p.slots.Acquire(ctx, queueKey(task))
	if err != nil {
		return err
	}
	defer release()
	var first error
	for _, ref := range originals {
		err := p.fromRegistry(ctx, engine, &api.ContainerSpec{Image: ref, PullOptions: spec.GetPullOptions()})
		switch {
		case err == nil:
			log.Info("pulled the original of an adopted image that no node provides", slog.String("image", ref))
			return nil
		case ctx.Err() != nil, wanted(err) > 0, lacksSpace(err):
			return err
		case first == nil:
			first = err
		}
	}
	return model.Errorf(model.Unavailable, "%v. The image that the service ran on Docker is not available either: %v", lost, first)
}

// imageOf returns the reference from which the container of a task is created, once its images are pulled.
func imageOf(ctx context.Context, engine Puller, task *api.Task) string {
	image := task.GetSpec().GetContainer().GetImage()
	if originals := originalsOf(task, image); len(originals) > 0 {
		if present := firstPresent(ctx, engine, slices.Insert(originals, 0, image)); present != "" {
			return present
		}
	}
	return image
}

// firstPresent returns the first of some references that this node has, or "".
func firstPresent(ctx context.Context, engine Puller, refs []string) string {
	for _, ref := range refs {
		if here, _ := has(ctx, engine, ref); here { // the pull or the creation that follows reports an engine that fails
			return ref
		}
	}
	return ""
}
