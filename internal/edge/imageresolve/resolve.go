package imageresolve

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
)

const (
	// pulledImageTimeout is the registry lookup timeout for an image that this node pulled. localImageTimeout is the
	// timeout for one that was built or loaded here, since most of those are in no registry.
	pulledImageTimeout = 10 * time.Second
	localImageTimeout  = 3 * time.Second
	// lookupLifetime is how long a client may take to create a service after it has asked for its image.
	lookupLifetime = 10 * time.Minute
)

// resolveImage gives a spec the image that the swarm stores. It changes nothing in the swarm, so plans use it too.
func (a *Resolver) resolveImage(ctx context.Context, old, spec *api.ServiceSpec, r Request) []string {
	if c := spec.GetTask().GetContainer(); strings.HasPrefix(c.GetImage()+"@", model.GitImage+"@") {
		c.Image = model.GitImage // each node has its own, though Docker's client adds a digest
		return nil
	}
	warnings := a.addDigest(ctx, spec, r)
	warnings = slices.Concat(warnings, a.withoutRegistry(ctx, old, spec), a.newerElsewhere(ctx, spec))
	a.keepRebuilt(ctx, old, spec, r)
	a.pinAdopted(ctx, old, spec)
	dropAdopted(old, spec)
	return warnings
}

// withoutRegistry handles a tag that its registry just failed to resolve. The client then sends the bare tag, or the
// digest of this node's copy. A service that already runs that tag keeps its digest and platforms, unless the user
// built or loaded another image under the name.
func (a *Resolver) withoutRegistry(ctx context.Context, old, spec *api.ServiceSpec) []string {
	container := spec.GetTask().GetContainer()
	name, digest, _ := strings.Cut(container.GetImage(), "@")
	last, known := a.images.get(nameKey(name))
	if !known || last.failure == nil || a.local == nil {
		return nil
	}
	running := old.GetTask().GetContainer().GetImage()
	oldName, oldDigest, _ := strings.Cut(running, "@")
	sameTag := oldDigest != "" && nameKey(oldName) == nameKey(name)
	here, pulled, err := a.localImage(ctx, name)
	built := err == nil && !pulled
	stale := err == nil && pulled && here.Descriptor.Digest.String() == digest
	cause := fmt.Sprintf("the registry did not resolve %s (%v)", name, last.failure)
	switch {
	case sameTag && (digest == "" && !built || stale):
		keepRunningImage(old, spec)
		return []string{cause + ": the service keeps its image " + running}
	case stale:
		return []string{cause + ": using the copy that this node pulled earlier, which may be out of date"}
	case sameTag && digest != oldDigest && a.replacesRegistryImage(oldDigest, digest):
		return []string{cause + ": using the image of this name that was built or loaded on a node"}
	}
	return nil
}

// keepRunningImage gives a spec the image and the platforms of the one that it replaces.
func keepRunningImage(old, spec *api.ServiceSpec) {
	spec.GetTask().GetContainer().Image = old.GetTask().GetContainer().GetImage()
	if platforms := old.GetTask().GetPlacement().GetPlatforms(); len(platforms) > 0 || spec.GetTask().GetPlacement() != nil {
		if spec.GetTask().GetPlacement() == nil {
			spec.Task.Placement = new(api.Placement)
		}
		spec.Task.Placement.Platforms = platforms
	}
}

// replacesRegistryImage reports whether a service moves from an image of a registry to one that only nodes have.
func (a *Resolver) replacesRegistryImage(from, to string) bool {
	asked, known := a.images.get(to)
	cursor, err := a.manager.Follow()
	return known && !asked.inRegistry && err == nil && imagecopies.Kept(cursor.Snapshot())[from] == nil
}

// addDigest adds the digest to the image of a service, where clients leave that to the daemon: those before
// 1.30 always, others for images that no registry has.
func (a *Resolver) addDigest(ctx context.Context, spec *api.ServiceSpec, r Request) []string {
	container := spec.GetTask().GetContainer()
	if container.GetImage() == "" {
		return nil
	}
	name, digest, pinned := strings.Cut(container.GetImage(), "@")
	switch {
	case pinned:
	case r.OldClient:
		found, err := a.findImage(ctx, name, a.RegistryAuth(ctx, r, name))
		if err != nil {
			return []string{"image " + name + " could not be accessed on a registry to record\nits digest. Each node will access " + name +
				" independently,\npossibly leading to different nodes running different\nversions of the image.\n"}
		}
		digest = found.Descriptor.Digest.String()
	case a.local != nil && a.copiesImages():
		here, pulled, err := a.localImage(ctx, name)
		if err != nil {
			here, err = a.imageElsewhere(ctx, name)
		} else if !pulled {
			a.images.note(here.Descriptor.Digest.String(), lookup{})
		}
		if model.KindOf(err) == model.Precondition {
			return []string{err.Error()}
		}
		if err != nil || pulled {
			return nil // each node asks the registry
		}
		a.noteResolved(name, here)
		digest = here.Descriptor.Digest.String()
	default:
		return a.notCopied(ctx, name)
	}
	container.Image = withDigest(name, digest)
	return nil
}

// pinMounts adds the digests to the images that a service mounts, if no registry has them: nodes then get them from
// others. All other images stay as users name them, and each node asks the registry.
func (a *Resolver) pinMounts(ctx context.Context, old, spec *api.ServiceSpec, r Request) (warnings []string) {
	container := spec.GetTask().GetContainer()
	for _, m := range container.GetMounts() {
		name := imagespec.MountedImage(m)
		if name == "" || imagecopies.Digest(name) != "" {
			continue
		}
		if a.local == nil || !a.copiesImages() {
			warnings = append(warnings, a.notCopied(ctx, name)...)
			continue
		}
		if _, pulled, err := a.localImage(ctx, name); err == nil && pulled {
			continue
		}
		found, err := a.findImage(ctx, name, a.loginFor(ctx, r, container, name)())
		if model.KindOf(err) == model.Precondition {
			warnings = append(warnings, err.Error())
		}
		if err != nil {
			continue
		}
		digest := found.Descriptor.Digest.String()
		if asked, known := a.images.get(digest); known && !asked.inRegistry {
			m.Source = withDigest(name, digest)
			for _, before := range old.GetTask().GetContainer().GetMounts() {
				if running := imagespec.MountedImage(before); before.GetTarget() == m.GetTarget() &&
					a.rebuilt(ctx, running, m.GetSource(), a.loginFor(ctx, r, container, name)) {
					m.Source = running
				}
			}
		}
	}
	return warnings
}
