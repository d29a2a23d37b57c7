package imageresolve

import (
	"cmp"
	"context"
	"strings"

	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// resolvedKey is the key in lookups of a name with the digest that it resolved to.
func resolvedKey(ref string) string {
	name, digest, _ := strings.Cut(ref, "@")
	return "resolved " + nameKey(name) + digest
}

// noteResolved remembers that a tag, not the user, chose a digest.
func (a *Resolver) noteResolved(name string, found *registry.DistributionInspect) {
	d := found.Descriptor
	a.images.note(resolvedKey(name+"@"+d.Digest.String()), lookup{content: d.Annotations[runtime.ContentAnnotation]})
}

// keepRebuilt leaves a service the digest that it runs if its tag now means the same image with other attestations, as
// after a build from the cache. A forced update restarts the tasks anyway, and takes the new digest.
func (a *Resolver) keepRebuilt(ctx context.Context, old, spec *api.ServiceSpec, r Request) {
	container := spec.GetTask().GetContainer()
	if old.GetTask().GetForceUpdate() == spec.GetTask().GetForceUpdate() &&
		a.rebuilt(ctx, old.GetTask().GetContainer().GetImage(), container.GetImage(), a.loginFor(ctx, r, container, container.GetImage())) {
		keepRunningImage(old, spec)
	}
}

// rebuilt reports whether running can stand in for wanted: both have one tag and one content, and running is still
// where wanted would come from. login is called for an image in a registry.
func (a *Resolver) rebuilt(ctx context.Context, running, wanted string, login func() *registry.AuthConfig) bool {
	name, digest, _ := strings.Cut(wanted, "@")
	oldName, oldDigest, _ := strings.Cut(running, "@")
	resolved, known := a.images.get(resolvedKey(wanted))
	if !known || resolved.content == "" || oldDigest == "" || oldDigest == digest || nameKey(oldName) != nameKey(name) {
		return false
	}
	cursor, err := a.manager.Follow()
	if err != nil || len(signatures.Matching(signatures.All(cursor.Snapshot()), wanted)) > 0 { // a signature is for one digest
		return false
	}
	var before *registry.DistributionInspect
	if a.onNodesOnly(digest) {
		before, _, err = a.localImage(ctx, running)
		if err != nil {
			before, err = a.imageElsewhere(ctx, running)
		}
	} else {
		ask, cancel := context.WithTimeout(ctx, pulledImageTimeout)
		defer cancel()
		before, err = a.distribution(ask, running, login())
	}
	return err == nil && before.Descriptor.Annotations[runtime.ContentAnnotation] == resolved.content
}

// onNodesOnly reports whether the last lookup found an image on a node and in no registry.
func (a *Resolver) onNodesOnly(digest string) bool {
	asked, known := a.images.get(digest)
	return known && !asked.inRegistry
}

// newerElsewhere warns if a service's tag was resolved to an image that was built or loaded on this node, while
// another node has a newer one of that name.
func (a *Resolver) newerElsewhere(ctx context.Context, spec *api.ServiceSpec) []string {
	image := spec.GetTask().GetContainer().GetImage()
	name, digest, _ := strings.Cut(image, "@")
	resolved, known := a.images.get(resolvedKey(image))
	images, err := cluster.Client(a.manager, skepv1.NewImagesClient)
	if err != nil || !known || !a.onNodesOnly(digest) {
		return nil
	}
	local, pulled, err := a.localImage(ctx, name)
	if err != nil || pulled {
		return nil
	}
	if local.Descriptor.Digest.String() != digest && local.Descriptor.Annotations[runtime.ContentAnnotation] != resolved.content {
		return nil // the service keeps an earlier image, as after a rollback
	}
	resp, err := images.Find(ctx, &skepv1.FindImageRequest{Name: name, Newest: true})
	newest := resp.GetImage()
	cursor, unknown := a.manager.Follow()
	if err != nil || unknown != nil || newest.GetDigest() == digest || newest.GetContent() == resolved.content {
		return nil
	}
	host := cmp.Or(cursor.Snapshot().Node(resp.GetNodeId()).GetDescription().GetHostname(), resp.GetNodeId())
	return []string{"node " + host + " has a newer image called " + name + ", but the service gets the one of this node: " +
		"give the newer one a name of its own with `docker tag`, or remove this node's with `docker rmi " + name + "`"}
}
