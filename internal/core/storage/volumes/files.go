package volumes

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file finds what a user needs to copy files to or from a volume.

// MountedBy returns the specs of the services that mount a volume, and those of the tasks of earlier revisions that still
// do, whatever the snapshot's scope.
func MountedBy(s *store.Snapshot, name string) (specs []*api.ServiceSpec) {
	rs := open(s)
	for service := range rs.s.Services() {
		if rs.mayMount(service, name) {
			specs = append(specs, service.GetSpec())
		}
	}
	for t := range rs.s.Tasks() {
		if model.Terminal(t.GetStatus().GetState()) {
			continue
		}
		if named(Mounted(t, TemplateNode(rs.s.Node(t.GetNodeId()))), name) != nil {
			specs = append(specs, &api.ServiceSpec{Annotations: t.GetServiceAnnotations(), Task: t.GetSpec()})
		}
	}
	return specs
}

// NodeWithFiles returns the node of a volume's home, or of its only copy.
func NodeWithFiles(s *store.Snapshot, name string) (*api.Node, error) {
	list := slices.DeleteFunc(Copies(s.Whole(), ""), func(c *skepv1.ListedCopy) bool { return c.GetVolume() != name })
	var nodes []string
	for _, c := range list {
		nodes = append(nodes, c.GetHostname())
	}
	switch {
	case len(list) == 0:
		return nil, model.Errorf(model.NotFound, "no service or volume is named %s: `skep ls` and `skep volume ls` list them. "+
			"If that shows the volume as not recorded, name its node with --node", name)
	case len(list) > 1 && list[0].GetRole() != skepv1.ListedCopy_HOME:
		return nil, model.Errorf(model.Precondition, "volume %s has no home, and copies on %s: choose one with --node",
			name, strings.Join(nodes, ", "))
	}
	if n := s.Node(list[0].GetNodeId()); n != nil {
		return n, nil
	}
	return nil, model.Errorf(model.Precondition, "volume %s is on node %s, which is not in the swarm: see `skep status`",
		name, cmp.Or(nodes[0], list[0].GetNodeId()))
}
