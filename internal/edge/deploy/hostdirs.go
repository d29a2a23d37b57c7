package deploy

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file decides which directories the swarm creates for the absolute sources of bind mounts.

// planHostDirs labels the services whose directories the swarm creates or has created, so that they stay with them. It
// returns the sources that this deployment creates, sorted and as binds has them. It does not change the swarm.
func (p *Deployment) planHostDirs(
	ctx context.Context, binds []compose.Bind, deployed []swarm.Service, found hostPaths,
) (create []string, err error) {
	plan, err := p.newHostDirPlan(ctx, binds, found)
	if err != nil {
		return nil, err
	}
	create, warnings := plan.apply(deployed)
	p.warn(warning.HostPath, warnings...)
	return create, nil
}

// creatableDirs returns the sources that planHostDirs would create if the stack copied its files.
func (p *Deployment) creatableDirs(ctx context.Context, deployed []swarm.Service, found hostPaths) ([]string, error) {
	plan, err := p.newHostDirPlan(ctx, p.absoluteBinds(), found)
	if err != nil {
		return nil, err
	}
	create, _ := plan.choose(deployed)
	return create, nil
}

// absoluteBinds returns the bind mounts whose source is not in the project.
func (p *Deployment) absoluteBinds() []compose.Bind {
	return slices.DeleteFunc(slices.Clone(p.stack.Binds), func(b compose.Bind) bool { return b.Relative })
}

func (p *Deployment) newHostDirPlan(ctx context.Context, binds []compose.Bind, found hostPaths) (*hostDirPlan, error) {
	plan := &hostDirPlan{binds: binds, found: found, services: p.stack.Services}
	if slices.ContainsFunc(binds, plan.isNew) {
		nodes, err := p.docker.NodeList(ctx, client.NodeListOptions{})
		if err != nil {
			return nil, fmt.Errorf("list the nodes: %w", err)
		}
		plan.nodes = len(nodes.Items)
	}
	return plan, nil
}

// hostDirPlan is one decision on the directories of a stack.
type hostDirPlan struct {
	binds    []compose.Bind
	found    hostPaths
	services []compose.Service
	// nodes is the size of the swarm.
	nodes int
	// dirs are the directories that the swarm creates or has created.
	dirs []string
}

// apply is choose, and labels the services.
func (h *hostDirPlan) apply(deployed []swarm.Service) (create, warnings []string) {
	create, warnings = h.choose(deployed)
	for i := range h.services {
		h.label(&h.services[i])
	}
	return create, warnings
}

// choose returns the sources to create, and why other new ones are not created.
func (h *hostDirPlan) choose(deployed []swarm.Service) (create, warnings []string) {
	for _, s := range deployed { // which also holds if the nodes could not be asked
		h.dirs = append(h.dirs, volumespec.HostDirs(s.Spec.Labels)...)
	}
	parentsFirst := slices.SortedFunc(slices.Values(h.binds), func(a, b compose.Bind) int { return strings.Compare(a.Source, b.Source) })
	for _, b := range parentsFirst {
		dir := path.Clean(b.Source)
		if h.found.createdOn[b.Source] != "" {
			h.dirs = append(h.dirs, dir)
		}
		if !h.isNew(b) {
			continue
		}
		if why := h.obstacle(dir); why == "" {
			h.dirs, create = append(h.dirs, dir), append(create, b.Source)
		} else if !slices.Contains(h.dirs, dir) {
			warnings = append(warnings, "directory "+dir+" is not created, because "+why)
		}
	}
	return slices.Compact(create), warnings
}

// isNew reports whether Compose would create the source of a mount, and it is not known to have existed.
func (h *hostDirPlan) isNew(b compose.Bind) bool {
	known := len(h.found.nodes[b.Source]) > 0 || slices.Contains(h.found.used, b.Source)
	return b.Create && !known && !h.found.isDenied(b.Source) && hostpath.Listable(path.Clean(b.Source))
}

// obstacle returns why a new directory must not be created, and what to do; otherwise "".
func (h *hostDirPlan) obstacle(dir string) string {
	if len(h.found.unanswered) > 0 {
		return "a node that did not answer may have it (" + strings.Join(h.found.unanswered, ", ") + "): " +
			"deploy again once all nodes are up, or create it on a node"
	}
	for _, b := range h.binds {
		source := path.Clean(b.Source)
		s := h.services[slices.IndexFunc(h.services, func(s compose.Service) bool { return s.Key == b.Service })]
		foreignParent := source != dir && hostpath.Within(source, dir) && !slices.Contains(h.dirs, source)
		switch {
		case hostpath.Within(dir, source) && !canStay(s.Spec):
			return "service " + s.Spec.Name + " cannot stay on one node: create it on each node"
		case foreignParent && len(h.found.nodes[b.Source]) < h.nodes: // another node would get an empty parent
			return "not every node has " + source + ": create it on the node with that data"
		}
	}
	return ""
}

// canStay reports whether a service can be kept on one node.
func canStay(spec swarm.ServiceSpec) bool {
	return spec.Mode.Global == nil && spec.Mode.GlobalJob == nil && spec.Labels[volumespec.StayLabel] != "false" &&
		spec.Labels[workload.CanaryLabel] == ""
}

// label keeps a service with the directories that it mounts, or whose parents or contents it mounts.
func (h *hostDirPlan) label(s *compose.Service) {
	own, stays := volumespec.HostDirs(s.Spec.Labels), false
	for _, b := range h.binds {
		source := path.Clean(b.Source)
		if b.Service != s.Key || !hostpath.MayHoldData(source) {
			continue
		}
		stays = stays || slices.ContainsFunc(h.dirs, func(dir string) bool { return hostpath.Overlap(dir, source) })
		if slices.Contains(h.dirs, source) {
			own = append(own, source)
		}
	}
	if !stays || !canStay(s.Spec) {
		return
	}
	labels := map[string]string{volumespec.StayLabel: "true"}
	maps.Copy(labels, s.Spec.Labels)
	if slices.Sort(own); len(own) > 0 {
		labels[volumespec.HostDirsLabel] = strings.Join(slices.Compact(own), ",")
	}
	s.Spec.Labels = labels
}
