package stacks

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file decides which volumes are a stack's own. A name proves nothing: shop_eu_data may belong to shop or to shop_eu,
// and an external volume may have any name. The stack's label does, on the volume or on a mount.

// describeTimeout bounds a node's description of the volumes, which measures them.
const describeTimeout = time.Minute

// volumesOf describes the volumes that a stack has created or mounted.
func (o *Server) volumesOf(ctx context.Context, s *store.Snapshot, stack string) ([]*skepv1.StackVolume, error) {
	user, err := scope.Of(ctx, s)
	if err != nil {
		return nil, err
	}
	candidates := volumes.ListOfStack(s, stack, func(other string) bool { return isKnown(s, other) })
	isOutside := func(v volumes.OfStack) bool { return user != nil && !user.Scope.Holds(v.Name) }
	deletable := slices.DeleteFunc(slices.Clone(candidates), func(v volumes.OfStack) bool {
		return isOutside(v) || whyKeptByUse(v) != ""
	})
	found, err := o.describe(ctx, deletable)
	if err != nil {
		return nil, err
	}
	var list []*skepv1.StackVolume
	for _, v := range candidates {
		described := summarize(v, found[v.Name])
		described.KeptBecause = whyKept(v, found[v.Name], stack)
		switch {
		case isOutside(v) && v.IsMounted: // the caller sees its name in the spec
			list = append(list, &skepv1.StackVolume{Name: v.Name, Bytes: -1, KeptBecause: "it is outside your scope"})
		case isOutside(v):
		case v.IsUsed || described.GetKeptBecause() == "": // the others only have a similar name
			list = append(list, described)
		}
	}
	return append(list, clusterVolumesOf(s, stack)...), nil
}

// whyKeptByUse is the part of whyKept that needs no answer of a node.
func whyKeptByUse(v volumes.OfStack) string {
	switch {
	case v.IsMountedElsewhere:
		return "a service outside the stack uses it"
	case v.IsUsedElsewhere:
		return "a removed service of another stack has used it"
	case v.HasDriverOptions:
		return "its data is not on a node's disk"
	case v.IsMounted && !v.IsDeclared:
		return "it is external"
	}
	return ""
}

// whyKept returns why a volume is not a stack's own to delete, or "". copies are as their nodes describe them.
func whyKept(v volumes.OfStack, copies []*skepv1.NodeVolume, stack string) string {
	if why := whyKeptByUse(v); why != "" {
		return why
	}
	isOwn := v.IsDeclared && stackname.Contains(stack, v.Name) // one with a name of its own may have existed before the stack
	for _, c := range copies {
		switch creator := c.GetLabels()[stackname.Label]; {
		case c.GetDriver() != "local":
			return "it belongs to the driver " + c.GetDriver()
		case len(c.GetContainers()) > 0:
			return "a standalone container mounts it"
		case creator != "" && !stackname.Same(creator, stack):
			return "another stack has created it"
		case creator != "":
			isOwn = true
		}
	}
	if !isOwn {
		return "nothing shows that the stack has created it"
	}
	return ""
}

func summarize(v volumes.OfStack, copies []*skepv1.NodeVolume) *skepv1.StackVolume {
	described := &skepv1.StackVolume{Name: v.Name}
	for _, c := range v.Copies {
		described.Nodes = append(described.Nodes, c.GetHostname())
	}
	for _, c := range copies {
		described.Bytes += c.GetBytes()
	}
	if len(copies) == 0 || slices.ContainsFunc(copies, func(c *skepv1.NodeVolume) bool { return c.GetBytes() < 0 }) {
		described.Bytes = -1
	}
	return described
}

// describe asks the nodes of some volumes for their copies, and returns them by name.
func (o *Server) describe(ctx context.Context, list []volumes.OfStack) (map[string][]*skepv1.NodeVolume, error) {
	names, hostnames := map[string][]string{}, map[string]string{} // by node
	for _, v := range list {
		for _, c := range v.Copies {
			if c.GetNodeDown() {
				return nil, model.Errorf(model.Precondition, "volume %s has a copy on node %s, which is down: bring it back, or remove it "+
					"with `skep nodes rm %[2]s`", v.Name, c.GetHostname())
			}
			names[c.GetNodeId()], hostnames[c.GetNodeId()] = append(names[c.GetNodeId()], v.Name), c.GetHostname()
		}
	}
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	var mu sync.Mutex
	var group errgroup.Group
	found := map[string][]*skepv1.NodeVolume{}
	for nodeID, wanted := range names {
		group.Go(func() error {
			reply, err := o.call(ctx, nodeID, &skepv1.VolumeCall{Action: skepv1.VolumeCall_DESCRIBE, Names: wanted})
			if err != nil {
				return model.Errorf(model.Unavailable, "node %s cannot describe the stack's volumes: %v", hostnames[nodeID], err)
			}
			mu.Lock()
			defer mu.Unlock()
			for _, v := range reply.GetVolumes() {
				found[v.GetName()] = append(found[v.GetName()], v)
			}
			return nil
		})
	}
	return found, group.Wait()
}

// clusterVolumesOf lists the cluster volumes that a stack has created.
func clusterVolumesOf(s *store.Snapshot, stack string) (list []*skepv1.StackVolume) {
	for v := range s.All(model.Volumes) {
		if stackname.Same(stackname.FromLabel(model.AnnotationsOf(v)), stack) {
			list = append(list, &skepv1.StackVolume{Name: model.NameOf(v), Bytes: -1, KeptBecause: "it is a cluster volume"})
		}
	}
	return list
}
