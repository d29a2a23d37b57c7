package imageresolve

import (
	"context"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/edge/cluster"
)

// CheckPlan marks the steps of a rollback's plan as refused whose images are gone. With keep, the swarm also
// starts to copy the images that only nodes have.
func (a *Resolver) CheckPlan(ctx context.Context, c api.ControlClient, plan *skepv1.StackPlan, keep bool) {
	ForEach(plan.GetSteps(), func(_ int, step *skepv1.PlannedStep) {
		if len(step.GetImages()) == 0 {
			return
		}
		service, _ := cluster.FindService(ctx, c, step.GetName(), false) // a removed service has no credentials
		if err := a.checkImages(ctx, step.GetName(), service, step.GetImages(), keep); err != nil {
			step.Action, step.Refusal = specdiff.PlanRefuse, err.Error()
		}
	})
}

// CheckPrevious fails if an image of a service's previous spec is gone.
func (a *Resolver) CheckPrevious(ctx context.Context, service *api.Service) error {
	current := service.GetSpec().GetTask().GetContainer()
	images := slices.DeleteFunc(imagespec.ImagesOf(service.GetPreviousSpec().GetTask().GetContainer()), func(image string) bool {
		return slices.Contains(imagespec.ImagesOf(current), image)
	})
	name := model.NameOf(service)
	return model.Wrap(model.Precondition, a.checkImages(ctx, name, service, images, true), "roll back service "+name)
}

// checkImages fails if neither a node nor the registry has one of the pinned images. The registry is asked with the
// credentials of the service, which is nil if it has been removed.
func (a *Resolver) checkImages(ctx context.Context, serviceName string, service *api.Service, images []string, keep bool) error {
	if a.local == nil || !a.copiesImages() {
		return nil // not all nodes can be asked
	}
	swarm, err := cluster.Client(a.manager, skepv1.NewImagesClient)
	if err != nil {
		return err
	}
	cursor, err := a.manager.Follow()
	if err != nil {
		return err
	}
	kept, container := imagecopies.Kept(cursor.Snapshot()), service.GetSpec().GetTask().GetContainer()
	for _, image := range images {
		if imagecopies.Digest(image) == "" {
			continue // each node resolves the name
		}
		holder, missing := swarm.Find(ctx, &skepv1.FindImageRequest{Name: image, AnyCopy: true})
		if missing == nil && (!keep || kept[imagecopies.Digest(image)] != nil) {
			continue
		}
		timeout := pulledImageTimeout
		if missing == nil {
			timeout = localImageTimeout
		}
		ask, cancel := context.WithTimeout(ctx, timeout)
		_, err := a.distribution(ask, image, a.loginFor(ctx, Request{}, container, image)())
		cancel()
		name, digest, _ := strings.Cut(image, "@")
		switch {
		case err == nil:
		case missing != nil && kept[digest] != nil && a.hasOriginal(ctx, cursor.Snapshot(), serviceName, service, image):
		case missing != nil:
			return model.Errorf(model.Precondition, "image %s is on no reachable node, and its registry does not provide it (%v): "+
				"load or push it again, or choose another revision", image, err)
		default:
			if err := a.askToKeep(ctx, name, digest, lookup{nodeID: holder.GetNodeId()}); err != nil {
				return model.Wrap(model.KindOf(err), err, "keep image "+image)
			}
		}
	}
	return nil
}
