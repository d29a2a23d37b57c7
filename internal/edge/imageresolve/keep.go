package imageresolve

import (
	"context"
	"strings"
	"time"

	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// keptTimeout is how long a manager's state may take to show that the swarm keeps an image.
const keptTimeout = 5 * time.Second

// keepResolved has the swarm keep the image of a service, or stop keeping it, as its recent resolution showed.
func (a *Resolver) keepResolved(ctx context.Context, spec *api.ServiceSpec) []string {
	name, digest, _ := strings.Cut(spec.GetTask().GetContainer().GetImage(), "@")
	if asked, known := a.images.get(digest); known {
		return a.keepImage(ctx, name, digest, asked)
	}
	return nil
}

// keepMounts has the swarm keep the images to which pinMounts gave digests.
func (a *Resolver) keepMounts(ctx context.Context, spec *api.ServiceSpec) (warnings []string) {
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		name, digest, _ := strings.Cut(imagespec.MountedImage(m), "@")
		if asked, known := a.images.get(digest); known {
			warnings = append(warnings, a.keepImage(ctx, name, digest, asked)...)
		}
	}
	return warnings
}

// keepImage has the swarm keep an image that a node has, unless a registry does. Warnings are for the user.
func (a *Resolver) keepImage(ctx context.Context, name, digest string, asked lookup) []string {
	if err := a.askToKeep(ctx, name, digest, asked); err != nil {
		return []string{"image " + name + " is in no registry, and the swarm does not keep it on other nodes: " + status.Convert(err).Message()}
	}
	return nil
}

func (a *Resolver) askToKeep(ctx context.Context, name, digest string, asked lookup) error {
	cursor, err := a.manager.Follow()
	if err != nil || asked.inRegistry && imagecopies.Kept(cursor.Snapshot())[digest] == nil {
		return err
	}
	images, err := cluster.Client(a.manager, skepv1.NewImagesClient)
	if err == nil && !asked.inRegistry && asked.nodeID == "" && a.local != nil {
		err = a.local.PinImage(ctx, name+"@"+digest)
	}
	if err != nil {
		return err
	}
	_, err = images.Keep(ctx, &skepv1.KeepImageRequest{Digest: digest, Name: name, InRegistry: asked.inRegistry, NodeId: asked.nodeID})
	return err
}

// AwaitKept returns this manager's state, once that shows whether the swarm keeps an image that was just prepared.
func (a *Resolver) AwaitKept(ctx context.Context, image string) (*store.Snapshot, error) {
	ctx, cancel := context.WithTimeout(ctx, keptTimeout)
	defer cancel()
	digest := imagecopies.Digest(image)
	asked, known := a.images.get(digest)
	isOnNodesOnly := known && !asked.inRegistry
	for {
		cursor, err := a.manager.Follow()
		if err != nil {
			return nil, err
		}
		if s := cursor.Snapshot(); !isOnNodesOnly || imagecopies.Kept(s)[digest] != nil {
			return s, nil
		}
		if backoff.Sleep(ctx, 20*time.Millisecond) != nil {
			return nil, model.Errorf(model.Unavailable, "image %s is in no registry, and the swarm does not keep it yet: try again", image)
		}
	}
}

// CopyKept copies an image to a node that has no task with it. It does nothing unless the swarm keeps the image.
func (a *Resolver) CopyKept(ctx context.Context, s *store.Snapshot, image, nodeID string) error {
	name, digest, _ := strings.Cut(image, "@")
	if imagecopies.Kept(s)[digest] == nil {
		return nil
	}
	images, err := cluster.Client(a.manager, skepv1.NewImagesClient)
	if err != nil {
		return err
	}
	_, err = images.Keep(ctx, &skepv1.KeepImageRequest{Digest: digest, Name: name, NodeId: nodeID})
	return err
}

// copiesImages reports whether all nodes of the swarm get images from each other. While one cannot,
// services keep the names that users gave, and images have to be loaded on each node.
func (a *Resolver) copiesImages() bool {
	cursor, err := a.manager.Follow()
	if err != nil {
		return false
	}
	return copyImages(cursor.Snapshot())
}

func copyImages(s *store.Snapshot) bool {
	for n := range s.Nodes() {
		if n.GetStatus().GetState() != api.NodeStatus_DOWN && !imagespec.TakesImages(n.GetDescription()) {
			return false
		}
	}
	return true
}

// notCopied warns of an image that this node has and others may lack.
func (a *Resolver) notCopied(ctx context.Context, name string) []string {
	if a.local == nil {
		return nil
	}
	if _, pulled, err := a.localImage(ctx, name); err != nil || pulled {
		return nil
	}
	return []string{"image " + name +
		" was built or loaded on this node, and the swarm does not copy it to others while it has nodes with Docker Engine:\n" +
		"push it to a registry, or load it on each node"}
}
