package imageresolve

import (
	"context"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
)

// pinAdopted pins a new adopted service to the image that this node has pulled. Each node would otherwise ask the registry
// for the tag, which may have moved since Docker pulled it.
func (a *Resolver) pinAdopted(ctx context.Context, old, spec *api.ServiceSpec) {
	container := spec.GetTask().GetContainer()
	isAdoption := old == nil && spec.GetAnnotations().GetLabels()[labels.AdoptedImage] != ""
	if !isAdoption || a.local == nil || container.GetImage() == "" || imagecopies.Digest(container.GetImage()) != "" {
		return
	}
	if here, pulled, err := a.localImage(ctx, container.GetImage()); err == nil && pulled {
		container.Image = withDigest(container.GetImage(), here.Descriptor.Digest.String())
	}
}

// dropAdopted removes the digests of the adopted image from a service that gets another image. Nodes would otherwise run
// the adopted one in its place once it is lost.
func dropAdopted(old, spec *api.ServiceSpec) {
	listed, image := spec.GetAnnotations().GetLabels()[labels.AdoptedImage], spec.GetTask().GetContainer().GetImage()
	isInherited := listed != "" && listed == old.GetAnnotations().GetLabels()[labels.AdoptedImage]
	isSame := image == old.GetTask().GetContainer().GetImage() || slices.Contains(strings.Split(listed, ","), imagecopies.Digest(image))
	if isInherited && !isSame {
		delete(spec.GetAnnotations().GetLabels(), labels.AdoptedImage)
	}
}

// formerOriginals returns the imagecopies.Originals of an image in the revisions of a service, which may have been
// removed.
func formerOriginals(s *store.Snapshot, name string, service *api.Service, image string) []string {
	specs := []*api.ServiceSpec{service.GetPreviousSpec()}
	for revision := range history.All(s) {
		specs = append(specs, revision.Spec)
	}
	for _, spec := range specs {
		isOfImage := spec.GetAnnotations().GetName() == name && spec.GetTask().GetContainer().GetImage() == image
		if originals := imagecopies.OriginalsOf(spec); isOfImage && len(originals) > 0 {
			return originals
		}
	}
	return nil
}

// hasOriginal reports whether the registry provides an original of an image that a service had when it was adopted.
func (a *Resolver) hasOriginal(ctx context.Context, s *store.Snapshot, name string, service *api.Service, image string) bool {
	ctx, cancel := context.WithTimeout(ctx, pulledImageTimeout)
	defer cancel()
	login := a.loginFor(ctx, Request{}, service.GetSpec().GetTask().GetContainer(), image)
	return slices.ContainsFunc(formerOriginals(s, name, service, image), func(ref string) bool {
		_, err := a.distribution(ctx, ref, login())
		return err == nil
	})
}
