package recoveryplan

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file decides under which names images return, and which follow for rollbacks.

// NameFor returns the name under which an image is loaded. It gets its tag only if a service uses it, because
// deployments take the image with the tag for the newest build.
func NameFor(s *store.Snapshot, image *skepv1.RecoveryImage) string {
	name, repository := image.GetName(), imagecopies.WithoutTag(image.GetName())
	isOfState := slices.ContainsFunc(recoveries.Get(s).GetImages(), func(i *skepv1.RecoveryImage) bool {
		return i.GetName() == name && i.GetDigest() == image.GetDigest()
	})
	for service := range s.Services() {
		refs := imagespec.ImagesOf(service.GetSpec().GetTask().GetContainer())
		if isOfState && slices.Contains(refs, name) || name != repository && slices.Contains(refs, name+"@"+image.GetDigest()) {
			return name
		}
	}
	return repository + "@" + image.GetDigest()
}

// IsIdle reports whether a recovery has nothing to restore now, and none of its services is starting.
func IsIdle(report *skepv1.RecoveryReport) bool {
	isStarting := func(s *skepv1.RecoveredService) bool { return s.GetState() == skepv1.RecoveredService_STARTING }
	return len(report.GetActivities()) == 0 && !slices.ContainsFunc(report.GetServices(), isStarting)
}

// EarlierImages returns the images that rollbacks need and no node has, apart from those that a record has yet to
// restore.
func EarlierImages(s *store.Snapshot, r *skepv1.Recovery) (list []*skepv1.RecoveryImage) {
	for _, image := range imagecopies.Look(s, new(history.Images)).Images {
		isAwaited := func(i *skepv1.RecoveryImage) bool { return i.GetDigest() == image.Digest && !i.GetRestored() }
		if image.Used && len(image.Have) == 0 && !slices.ContainsFunc(r.GetImages(), isAwaited) {
			list = append(list, &skepv1.RecoveryImage{Name: image.Name, Digest: image.Digest})
		}
	}
	return list
}

// EarlierImageSteps says why some of the EarlierImages are not restored. failures has the causes, by digest.
func EarlierImageSteps(images []*skepv1.RecoveryImage, failures map[string]error) (steps []string) {
	for _, image := range images {
		failure := failures[image.GetDigest()]
		if failure == nil {
			continue
		}
		step := fmt.Sprintf("an earlier release of image %s is not restored (%s): a rollback to it is refused until a repetition "+
			"of this command or `skep load` has loaded it", image.GetName(), backups.Shorten(failure.Error()))
		if !slices.Contains(steps, step) {
			steps = append(steps, step)
		}
	}
	return steps
}
