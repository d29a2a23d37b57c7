package backups

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
)

// ImagesPath is the repository of a target that holds the images that no registry has.
const ImagesPath = "images"

// Image is an image of a service that may be in no registry.
type Image struct {
	// Name is as in the spec. Digest is "" if the spec has none: only a node knows then where the image is from.
	Name, Digest string
	// NodeIDs are the nodes that are up, and may have it, the likeliest first.
	NodeIDs []string
}

// Images returns the images of the current specs, and of the tasks that still run, that may be in no registry.
func Images(s *store.Snapshot) (list []Image) {
	kept := imagecopies.Kept(s)
	add := func(service *api.Annotations, spec *api.TaskSpec, nodeID string) {
		for _, ref := range imagespec.ImagesOf(spec.GetContainer()) {
			name, digest, _ := strings.Cut(ref, "@")
			if digest != "" && kept[digest] == nil && len(imagecopies.Originals(service, ref)) == 0 {
				continue
			}
			i := slices.IndexFunc(list, func(o Image) bool { return o.Name == name && o.Digest == digest })
			if i < 0 {
				i, list = len(list), append(list, Image{Name: name, Digest: digest})
			}
			for _, id := range append([]string{nodeID}, kept[digest].GetNodeIds()...) {
				if n := s.Node(id); imagecopies.Up(n) && imagespec.TakesImages(n.GetDescription()) && !slices.Contains(list[i].NodeIDs, id) {
					list[i].NodeIDs = append(list[i].NodeIDs, id)
				}
			}
		}
	}
	for service := range s.Services() {
		if workload.OneOffOf(service.GetSpec().GetAnnotations()) != "" {
			continue
		}
		add(service.GetSpec().GetAnnotations(), service.GetSpec().GetTask(), "")
		for t := range s.TasksByService(service.GetId()) {
			isCurrent := t.GetSpec().GetContainer().GetImage() == service.GetSpec().GetTask().GetContainer().GetImage()
			if model.Started(t) && (isCurrent || t.GetDesiredState() == api.TaskState_RUNNING) {
				add(t.GetServiceAnnotations(), t.GetSpec(), t.GetNodeId())
			}
		}
	}
	slices.SortFunc(list, func(a, b Image) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Digest, b.Digest)) })
	return list
}

// maxEarlierImages bounds EarlierImages. They become tags, and restic gets all tags of a snapshot as one argument.
const maxEarlierImages = 1000

// EarlierImages returns the digests of the images without a registry that a state needs apart from some references,
// mostly for rollbacks.
func EarlierImages(s *store.Snapshot, refs []string) (digests []string) {
	for _, i := range imagecopies.Look(s, new(history.Images)).Images {
		isListed := slices.ContainsFunc(refs, func(ref string) bool { return imagecopies.Digest(ref) == i.Digest })
		if i.Used && !isListed && len(digests) < maxEarlierImages {
			digests = append(digests, i.Digest)
		}
	}
	return digests
}
