package composegen

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// LoadName returns the name under which to load files for Merge: Compose accepts fewer names than a swarm.
func (s Stack) LoadName() string { return loader.NormalizeProjectName(s.Name) }

// Merge turns edited into the stack to deploy: the current specs, with the changes that lead from base to edited. Both are
// loaded files, and base is an earlier result of Text. So a service keeps what the file cannot express, and what another
// client has changed since. Merge adds a note for each such service, and lists those that no file can define as inactive.
func (s Stack) Merge(base, edited *compose.Stack) error {
	s.rename(base)
	s.rename(edited)
	for _, current := range s.Services {
		if _, ok := s.key(current); !ok {
			edited.Inactive = append(edited.Inactive, current.Name)
			continue
		}
		named := func(one compose.Service) bool { return one.Spec.Name == current.Name }
		from, to := slices.IndexFunc(base.Services, named), slices.IndexFunc(edited.Services, named)
		if from < 0 || to < 0 {
			continue
		}
		merged, kept, err := mergeSpec(base.Services[from].Spec, edited.Services[to].Spec, current)
		if err != nil {
			return fmt.Errorf("apply the edits to service %s: %w", current.Name, err)
		}
		if len(kept) > 0 {
			edited.Notes = append(edited.Notes, current.Name+" has settings that the file does not show, and keeps them: "+strings.Join(kept, ", "))
		}
		edited.Services[to].Spec = merged
		declareReferences(edited, merged.TaskTemplate.ContainerSpec)
	}
	// A file attaches services without networks to a default one, which the merged specs do not use.
	edited.Networks = slices.DeleteFunc(edited.Networks, func(n compose.Network) bool {
		return !slices.ContainsFunc(edited.Services, func(one compose.Service) bool {
			return slices.ContainsFunc(one.Spec.TaskTemplate.Networks, func(a swarm.NetworkAttachmentConfig) bool { return a.Target == n.Spec.Name })
		})
	})
	return nil
}

// mergeSpec returns current with the changes from base to edited, and the settings of current that base lacks.
func mergeSpec(base, edited, current swarm.ServiceSpec) (merged swarm.ServiceSpec, kept []string, err error) {
	var trees [3]any
	for i, spec := range []swarm.ServiceSpec{base, edited, current} {
		trees[i], err = treeOf(spec)
		if err != nil {
			return merged, nil, err
		}
	}
	data, err := json.Marshal(mergeTrees(trees[0], trees[1], trees[2]))
	if err == nil {
		err = json.Unmarshal(data, &merged)
	}
	if p := merged.TaskTemplate.Placement; p != nil && base.TaskTemplate.ContainerSpec.Image != edited.TaskTemplate.ContainerSpec.Image {
		p.Platforms = nil
		if edited.TaskTemplate.Placement != nil { // the current ones are those of the old image
			p.Platforms = edited.TaskTemplate.Placement.Platforms
		}
	}
	kept = missingFrom(trees[0], trees[2], "")
	slices.Sort(kept)
	return merged, slices.Compact(kept), err
}

// declareReferences adds the secrets and configs of a container that a stack lacks, so that a deployment finds their IDs.
func declareReferences(stack *compose.Stack, c *swarm.ContainerSpec) {
	for _, r := range c.Secrets {
		if !slices.ContainsFunc(stack.Secrets, func(s compose.Secret) bool { return s.Spec.Name == r.SecretName }) {
			spec := swarm.SecretSpec{Annotations: swarm.Annotations{Name: r.SecretName}}
			stack.Secrets = append(stack.Secrets, compose.Secret{Spec: spec, External: true})
		}
	}
	for _, r := range c.Configs {
		if !slices.ContainsFunc(stack.Configs, func(c compose.Config) bool { return c.Spec.Name == r.ConfigName }) {
			spec := swarm.ConfigSpec{Annotations: swarm.Annotations{Name: r.ConfigName}}
			stack.Configs = append(stack.Configs, compose.Config{Spec: spec, External: true})
		}
	}
}

// rename gives a stack that was loaded under LoadName its real name.
func (s Stack) rename(loaded *compose.Stack) {
	relabel := func(labels map[string]string) {
		if labels[stackname.Label] == loaded.Name {
			labels[stackname.Label] = s.Name
		}
	}
	for i := range loaded.Services {
		spec := &loaded.Services[i].Spec
		spec.Name = s.Name + strings.TrimPrefix(spec.Name, loaded.Name)
		relabel(spec.Labels)
		relabel(spec.TaskTemplate.ContainerSpec.Labels)
		for _, m := range spec.TaskTemplate.ContainerSpec.Mounts {
			if m.VolumeOptions != nil {
				relabel(m.VolumeOptions.Labels)
			}
		}
	}
	for _, n := range loaded.Networks {
		relabel(n.Spec.Labels)
	}
	for _, secret := range loaded.Secrets {
		relabel(secret.Spec.Labels)
	}
	for _, c := range loaded.Configs {
		relabel(c.Spec.Labels)
	}
	for _, v := range loaded.Volumes {
		relabel(v.Labels)
	}
	loaded.Name = s.Name
}
