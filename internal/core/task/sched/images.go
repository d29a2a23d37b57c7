package sched

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
)

// KeepImages sets the sorted digests of the images that are in no registry. Pending tasks are retried if they changed.
func (s *State) KeepImages(digests []string) {
	if slices.Equal(s.keptImages, digests) {
		return
	}
	s.keptImages = slices.Clone(digests)
	s.tryAll()
}

// keptImage rejects nodes that cannot fetch a task's image from other nodes, if the image is in no registry.
func (s *State) keptImage(t *api.Task) filter {
	name, digest, _ := strings.Cut(t.GetSpec().GetContainer().GetImage(), "@")
	if _, kept := slices.BinarySearch(s.keptImages, digest); !kept {
		return filter{}
	}
	why := "image " + strings.ReplaceAll(name, "%", "%%") + " is in no registry, and "
	return filter{"Image", plural(why + "%s with Docker Engine cannot get it from others"), func(n *node) bool {
		return imagespec.TakesImages(n.GetDescription())
	}}
}
