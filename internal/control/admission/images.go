package admission

import (
	"context"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

type skipImageAccessKey struct{}

// SkipImageAccess marks a write that restores services from their history, or is only a dry run. Such a write cannot
// give a user access to an image that the stack never had.
func SkipImageAccess(ctx context.Context) context.Context {
	return context.WithValue(ctx, skipImageAccessKey{}, true)
}

// CheckImage applies the checks of scope and the admission rules to an image that runs beside a service without being
// stored in it. spec has only the service's name and that image. The caller verifies signatures.
func CheckImage(ctx context.Context, s *store.Snapshot, spec *api.ServiceSpec) (warnings []string, err error) {
	v, err := scope.Of(ctx, s)
	if err != nil {
		return nil, err
	}
	if v != nil {
		if err := checkImages(ctx, v, s, nil, spec); err != nil {
			return nil, err
		}
	}
	// Other rules would find fault with what the spec omits.
	bare := model.Clone(spec)
	bare.GetTask().GetContainer().Image = ""
	rules, service := admissionrules.Of(s), spec.GetAnnotations().GetName()
	unrelated := rules.Check(nil, bare)
	found := slices.DeleteFunc(rules.Check(nil, spec), func(f admissionrules.Finding) bool { return slices.Contains(unrelated, f) })
	return admissionrules.Warnings(service, found), admissionrules.Refusal(service, found)
}

// checkImages rejects images that a scoped user adds to a service without having access to them, since nodes hold
// images that were pulled or loaded for other users.
//
// The leader cannot query a registry inside the transaction. So the manager that received the request does, and lists
// in the call the images that the user may read. An unlisted image is rejected, however the call arrived.
func checkImages(ctx context.Context, v *scope.Visibility, s *store.Snapshot, old *api.Service, spec *api.ServiceSpec) error {
	had := slices.Concat(imagespec.ImagesOf(old.GetSpec().GetTask().GetContainer()),
		imagespec.ImagesOf(old.GetPreviousSpec().GetTask().GetContainer()))
	kept := imagecopies.Kept(s)
	// Nodes may run the originals in place of the image.
	had = slices.Concat(had, imagecopies.OriginalsOf(old.GetSpec()), imagecopies.OriginalsOf(old.GetPreviousSpec()))
	images := append(imagespec.ImagesOf(spec.GetTask().GetContainer()), imagecopies.OriginalsOf(spec)...)
	if old != nil && changesOriginals(old, spec) && ctx.Value(skipImageAccessKey{}) == nil {
		return model.Errorf(model.Denied, "service %s: user %s may not change the label %s, because nodes run the images that it lists: "+
			"change the service's image instead", spec.GetAnnotations().GetName(), v.User, labels.AdoptedImage)
	}
	for _, image := range images {
		if slices.Contains(had, image) {
			continue
		}
		if imagespec.MayBeImageID(image) { // it has no name that would show whose image it is
			return model.Errorf(model.Denied, "service %s: image %s may be an image ID, which user %s may not use: write NAME:TAG",
				spec.GetAnnotations().GetName(), image, v.User)
		}
		if local := kept[imagecopies.Digest(image)]; local != nil {
			if stackname.ImageOwner(local.GetName(), users.Stacks(s)) != "" && !v.Scope.HoldsImage(local.GetName()) {
				return model.Errorf(model.Denied, "service %s: image %s was built or loaded for a stack that is not in the scope of user %s: "+
					"use an image of your own, or have an admin push this one to a registry", spec.GetAnnotations().GetName(), image, v.User)
			}
			if len(logins.Stacks(s, local.GetName())) == 0 {
				continue
			}
			// A private image is kept too if it was deployed while its registry was unreachable.
			if imagecopies.WithoutTag(image) != imagecopies.WithoutTag(local.GetName()) {
				return model.Errorf(model.Denied, "service %s: image %s is from a private registry: use the name that it has there",
					spec.GetAnnotations().GetName(), image)
			}
		}
		name, _, _ := strings.Cut(image, "@")
		may := wire.PrincipalOf(ctx).GetImages()
		if len(logins.Stacks(s, image)) > 0 && ctx.Value(skipImageAccessKey{}) == nil && !slices.Contains(may, image) &&
			!slices.Contains(may, name) {
			return model.Errorf(model.Denied, "service %s: registry %s has not yet confirmed that user %s may read image %s: try again",
				spec.GetAnnotations().GetName(), logins.Registry(image), v.User, image)
		}
	}
	return nil
}

// changesOriginals reports whether a spec lists other digests for its adopted image than the service does, or did before.
func changesOriginals(old *api.Service, spec *api.ServiceSpec) bool {
	listed := func(spec *api.ServiceSpec) string { return spec.GetAnnotations().GetLabels()[labels.AdoptedImage] }
	return listed(spec) != "" && listed(spec) != listed(old.GetSpec()) && listed(spec) != listed(old.GetPreviousSpec())
}
