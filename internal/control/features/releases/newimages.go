package releases

import (
	"fmt"
	"iter"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/warning"
)

// This file judges the volumes of a plan by the paths that images declare with VOLUME, as those of databases do.

// writtenImageLabel has the image of a service as its compose file names it.
const writtenImageLabel = "com.docker.stack.image"

// serviceChange is what a step does to a service.
type serviceChange struct {
	// old is nil for a new service, and spec for one that is removed.
	old  *api.Service
	spec *api.ServiceSpec
	// image describes that of spec. It is nil outside deployments.
	image *skepv1.PlannedImage
}

// serviceChanges yields the steps of services that are not refused.
func (t *stackTrial) serviceChanges(images map[string]*skepv1.PlannedImage) iter.Seq2[*skepv1.PlannedStep, serviceChange] {
	return func(yield func(*skepv1.PlannedStep, serviceChange) bool) {
		after := t.State().Unscoped().View()
		for _, step := range t.steps {
			if step.GetKind() != "service" || step.GetAction() == specdiff.PlanRefuse {
				continue
			}
			name := step.GetName()
			old, updated := t.before.Service(t.before.IDByName(model.Services, name)), after.Service(after.IDByName(model.Services, name))
			if !yield(step, serviceChange{old, updated.GetSpec(), images[name]}) {
				return
			}
		}
	}
}

// hasNewImage reports whether an existing service gets another image. Adding a digest to its name does not count.
func (c serviceChange) hasNewImage() bool {
	was := imagecopies.Digest(c.old.GetSpec().GetTask().GetContainer().GetImage())
	is := imagecopies.Digest(c.spec.GetTask().GetContainer().GetImage())
	if was == "" || is == "" {
		return c.editsImage()
	}
	return was != is
}

func (c serviceChange) editsImage() bool {
	return c.old.GetSpec().GetAnnotations().GetLabels()[writtenImageLabel] != c.spec.GetAnnotations().GetLabels()[writtenImageLabel]
}

// followsLatest reports whether the file names the tag latest, or none.
func (c serviceChange) followsLatest() bool {
	written := c.spec.GetAnnotations().GetLabels()[writtenImageLabel]
	_, tag, _ := strings.Cut(path.Base(written), ":")
	return written != "" && (tag == "" || tag == "latest")
}

// mayBeAnotherProgram reports whether the new image of a deployment may be more than a correction of the same version.
func (c serviceChange) mayBeAnotherProgram() bool {
	return c.image != nil && (c.editsImage() || c.followsLatest() || c.image.GetOnNodesOnly())
}

// declares reports whether the image has a VOLUME at the path of a mount, or above or below it.
func (c serviceChange) declares(m *api.Mount) bool {
	return slices.ContainsFunc(c.image.GetVolumes(), func(declared string) bool {
		return hostpath.Overlap(path.Join("/", declared), m.GetTarget())
	})
}

// judgeDeclaredVolumes adds the refusals and warnings that depend on the VOLUMEs of the request's images.
func (t *stackTrial) judgeDeclaredVolumes(images map[string]*skepv1.PlannedImage) {
	for step, change := range t.serviceChanges(images) {
		for _, m := range change.spec.GetTask().GetContainer().GetMounts() {
			if !volumespec.PersistsWrites(m) || volumespec.IsImplicit(m) || !change.declares(m) {
				continue
			}
			if volumes.BeginsSharing(t.before, change.old.GetSpec(), m) {
				step.Action, step.Refusal = specdiff.PlanRefuse, fmt.Sprintf("its replicas would all write to volume %s, where its image "+
					"declares a VOLUME, as databases do. If they can share their files, give the volume the label %s; for a copy on each "+
					"node, %s. For one volume per replica, name it %[1]s-{{.Task.Slot}}", m.GetSource(), volumes.SharedLabel, volumes.SeparateLabel)
				break
			}
			if t.movesLatestOnto(change, m) {
				warning.AddToStep(step, []warning.Warning{latestMoved(change, m)})
				break
			}
		}
	}
}

// movesLatestOnto reports whether only a moved tag latest gives the protected data of a mount another image.
func (t *stackTrial) movesLatestOnto(change serviceChange, m *api.Mount) bool {
	if change.old == nil || !change.hasNewImage() || change.editsImage() || !change.followsLatest() {
		return false
	}
	old := change.old.GetSpec()
	isIntended := change.image.GetOnNodesOnly() || change.spec.GetAnnotations().GetLabels()[workload.FollowLabel] != ""
	return !isIntended && volumespec.MountTarget(old.GetTask(), m.GetSource()) != "" && t.hasProtectedData(old, m)
}

func latestMoved(change serviceChange, m *api.Mount) warning.Warning {
	a := change.spec.GetAnnotations()
	text := fmt.Sprintf("service %s would get a new image only because the registry has moved the tag of %s, and another version may "+
		"convert its data in %s for good. Write a version in `image`, or set `pull_policy: missing` to keep the current image, or "+
		"`pull_policy: always` to take each new one", a.GetName(), a.GetLabels()[writtenImageLabel], m.GetSource())
	return warning.Warning{Code: warning.LatestMoved, Text: text, Target: m.GetTarget(), Protected: true}
}
