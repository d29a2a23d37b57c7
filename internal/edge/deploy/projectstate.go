package deploy

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/edge/projectfiles"
)

// This file reads what the swarm has of a project's files and directories.

// findSources asks the nodes for the sources of the stack's bind mounts, and adds the result to state.
func (p *Deployment) findSources(ctx context.Context, state *projectfiles.State) (hostPaths, error) {
	var paths []string
	for _, b := range p.stack.Binds {
		paths = append(paths, b.Source)
		if at := state.BoundAt(b); b.Relative && at != "" {
			paths = append(paths, at)
		}
	}
	found, err := p.findHostPaths(ctx, paths)
	if err != nil {
		return found, err
	}
	state.OnNode, state.Unusable = map[string]bool{}, map[string]bool{}
	for _, source := range paths {
		state.OnNode[source] = len(found.nodes[source]) > 0
		state.Unusable[source] = found.certain() && !state.OnNode[source] && !slices.Contains(found.used, source)
	}
	return found, nil
}

// certain reports whether all nodes were asked and have answered.
func (h *hostPaths) certain() bool { return !h.denied && len(h.unanswered) == 0 }

// recordedVolumes returns the names of the volumes that tasks have used, and that were not deleted since.
func (p *Deployment) recordedVolumes(ctx context.Context) (map[string]bool, error) {
	slots, err := p.volumeRecords(ctx)
	if err != nil {
		return nil, fmt.Errorf("list volumes: %w", err)
	}
	names := map[string]bool{}
	for _, slot := range slots {
		for _, c := range slices.Concat([]*skepv1.VolumeCopy{slot.GetCurrent()}, slot.GetOthers(), slot.GetUnmounted()) {
			deleted := c.GetLost() && slot.GetRemoved() // a service that still exists waits for a restore
			for _, v := range c.GetVolumes() {
				names[v.GetName()] = names[v.GetName()] || !deleted
			}
		}
	}
	maps.DeleteFunc(names, func(_ string, exists bool) bool { return !exists })
	return names, nil
}

// objectKey identifies an object as the steps of a plan do.
type objectKey struct{ kind, name string }

// readProjectState adds the volumes and the generated configs and secrets to state.
func (p *Deployment) readProjectState(ctx context.Context, state *projectfiles.State) (err error) {
	if state.Volumes == nil {
		if state.Volumes, err = p.recordedVolumes(ctx); err != nil {
			return err
		}
	}
	configs, err := p.generatedConfigs(ctx)
	if err != nil {
		return fmt.Errorf("list configs: %w", err)
	}
	secrets, err := p.generatedSecrets(ctx)
	if err != nil {
		return fmt.Errorf("list secrets: %w", err)
	}
	state.Sources, p.unchangedFiles = map[string]string{}, map[objectKey]string{}
	add := func(kind, id string, a swarm.Annotations) {
		state.Sources[a.Name], p.unchangedFiles[objectKey{kind, a.Name}] = a.Labels[volumespec.FilesSourceLabel], id
	}
	for _, c := range configs.Items {
		add("config", c.ID, c.Spec.Annotations)
	}
	for _, s := range secrets.Items {
		add("secret", s.ID, s.Spec.Annotations)
	}
	return nil
}
