package deploy

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/edge/projectfiles"
)

// This file reads and records what the swarm has of a project's files and directories.

// newProjectState returns the part of the state that needs no further request.
func (p *Deployment) newProjectState(ctx context.Context, deployed []swarm.Service) projectfiles.State {
	state := projectfiles.State{
		Services: slices.Clone(deployed), Checkout: projectfiles.Checkout{Root: p.o.Checkout, Watched: p.o.Watched},
		GetsData:   p.o.DataFrom != "",
		HasSecrets: func(secrets []swarm.SecretSpec) (bool, error) { return p.hasSecrets(ctx, secrets) },
		List: func(volume, path string, options skepclient.ListingOptions) *skepv1.VolumeListing {
			return p.listVolume(ctx, skepclient.VolumePath{Volume: volume, Path: path}, options)
		},
	}
	for _, s := range p.stack.Services {
		if p.leavesOut(s) {
			state.LeftOut = append(state.LeftOut, s.Key)
		}
	}
	return state
}

// listVolume joins the listings of all copies of a volume but its standby. It returns nil if one cannot be read, and the
// caller then assumes that tasks have written there.
func (p *Deployment) listVolume(ctx context.Context, at skepclient.VolumePath, o skepclient.ListingOptions) (all *skepv1.VolumeListing) {
	records, _ := p.volumeList(ctx) // readVolumes has reported an error
	for _, c := range records.GetCopies() {
		if c.GetVolume() != at.Volume || c.GetRole() == skepv1.ListedCopy_STANDBY {
			continue
		}
		at.Node = c.GetNodeId()
		switch one, err := p.skep.ListVolumeFiles(ctx, at, o); {
		case err != nil:
			return nil
		case all == nil || all.GetMissing():
			all = one
		default:
			all.Files, all.Truncated = append(all.Files, one.GetFiles()...), all.GetTruncated() || one.GetTruncated()
		}
	}
	return all
}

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
	if len(state.Services) == 0 && !p.o.CopyFiles {
		state.FormerBinds = found.used
	}
	if p.isCopy { // what a node has at a path of the project belongs to the source
		state.OnNode = nil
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

// readVolumes adds the volumes and their records to state.
func (p *Deployment) readVolumes(ctx context.Context, state *projectfiles.State) (err error) {
	state.Volumes, err = p.recordedVolumes(ctx)
	if err != nil {
		return err
	}
	records, _ := p.volumeList(ctx) // recordedVolumes has reported an error
	state.Unused = map[string]bool{}
	for _, c := range records.GetCopies() {
		if len(c.GetConsumers()) == 0 && !c.GetLost() && !c.GetNodeRemoved() && c.GetRole() != skepv1.ListedCopy_STANDBY {
			state.Unused[c.GetVolume()] = true
		}
	}
	list, err := p.projectVolumeRecords(ctx)
	if err != nil {
		return fmt.Errorf("list the project's volumes: %w", err)
	}
	state.Records = map[string]*skepv1.ProjectVolume{}
	for _, r := range list.GetVolumes() {
		state.Records[r.GetName()] = r
	}
	return nil
}

// recordVolumes stores the files with which new volumes will be filled, so that later deployments can compare theirs.
func (p *Deployment) recordVolumes(ctx context.Context) error {
	if len(p.projectVolumes) == 0 {
		return nil
	}
	if _, err := p.skep.SetProjectVolumes(ctx, &skepv1.ProjectVolumeList{Stack: p.stack.Name, Volumes: p.projectVolumes}); err != nil {
		return fmt.Errorf("record the project's volumes: %w", err)
	}
	return nil
}

// readProjectState adds the volumes and the generated configs and secrets to state.
func (p *Deployment) readProjectState(ctx context.Context, state *projectfiles.State) error {
	if err := p.readVolumes(ctx, state); err != nil {
		return err
	}
	configs, err := p.generatedConfigs(ctx)
	if err != nil {
		return fmt.Errorf("list configs: %w", err)
	}
	secrets, err := p.generatedSecrets(ctx)
	if err != nil {
		return fmt.Errorf("list secrets: %w", err)
	}
	state.Configs, state.Secrets, p.unchangedFiles = map[string]string{}, map[string]string{}, map[objectKey]string{}
	state.FormerVersions = map[string]bool{}
	for _, c := range configs.Items {
		state.FormerVersions[c.ID] = c.Spec.Labels[secretspec.FormerConfigLabel] != ""
		state.Configs[c.Spec.Name], p.unchangedFiles[objectKey{"config", c.Spec.Name}] = c.Spec.Labels[volumespec.FilesSourceLabel], c.ID
	}
	for _, s := range secrets.Items {
		state.FormerVersions[s.ID] = s.Spec.Labels[secretspec.FormerSecretLabel] != ""
		state.Secrets[s.Spec.Name], p.unchangedFiles[objectKey{"secret", s.Spec.Name}] = s.Spec.Labels[volumespec.FilesSourceLabel], s.ID
	}
	return nil
}
