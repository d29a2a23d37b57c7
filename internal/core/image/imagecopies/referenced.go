package imagecopies

import (
	"slices"

	"github.com/distribution/reference"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
)

// Referenced returns those of some digests and tags, in their short form, by which a service, a revision, a
// deployment or a task that has not ended names an image. A tag counts only where it has no digest beside it.
func Referenced(s *store.Snapshot, names []string) []string {
	if len(names) == 0 {
		return nil
	}
	images := slices.Concat(new(history.Images).In(s), deployments.Images(s))
	for service := range s.Services() {
		for _, spec := range []*api.ServiceSpec{service.GetSpec(), service.GetPreviousSpec()} {
			images = append(images, imagespec.ImagesOf(spec.GetTask().GetContainer())...)
		}
	}
	for t := range s.Tasks() {
		if !model.Terminal(t.GetStatus().GetState()) {
			images = append(images, imagespec.ImagesOf(t.GetSpec().GetContainer())...)
		}
	}
	slices.Sort(images)
	used := map[string]bool{}
	for _, image := range slices.Compact(images) {
		switch parsed, _ := reference.ParseAnyReference(image); parsed := parsed.(type) {
		case reference.Digested:
			used[parsed.Digest().String()] = true
		case reference.Named:
			used[reference.FamiliarString(reference.TagNameOnly(parsed))] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !used[name] })
}
