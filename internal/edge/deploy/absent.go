package deploy

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/projectfiles"
)

// This file reports the sources of bind mounts that no node has.

// absentBinds returns the bind mounts whose source no node is known to have.
func (p *Deployment) absentBinds(found hostPaths) []compose.Bind {
	return slices.DeleteFunc(slices.Clone(p.stack.Binds), func(b compose.Bind) bool {
		return len(found.nodes[b.Source]) > 0 || strings.Contains(b.Source, "{{") // a template differs between tasks
	})
}

// convertible reports whether copying files would replace or create the source of a bind mount.
func convertible(b compose.Bind, state projectfiles.State, found hostPaths) bool {
	if b.Relative {
		return state.BoundAt(b) == ""
	}
	return slices.Contains(found.creatable, b.Source)
}

// mustFail reports whether a deployment cannot succeed without the source of a bind mount. A service may have no task, or
// another service may create the source first.
func (p *Deployment) mustFail(b compose.Bind, found hostPaths) bool {
	i := slices.IndexFunc(p.stack.Services, func(s compose.Service) bool { return s.Key == b.Service })
	spec := p.stack.Services[i].Spec
	stopped := spec.Mode.Replicated != nil && spec.Mode.Replicated.Replicas != nil && *spec.Mode.Replicated.Replicas == 0
	mayHaveNoTask := stopped || p.leavesOut(p.stack.Services[i]) || spec.Labels[workload.ScheduleLabel] != "" ||
		spec.Mode.Global != nil && spec.TaskTemplate.Placement != nil && len(spec.TaskTemplate.Placement.Constraints) > 0
	return !mayHaveNoTask && !slices.ContainsFunc(p.stack.Binds, func(other compose.Bind) bool {
		writesAbove := !other.ReadOnly && hostpath.Within(other.Source, b.Source)
		return other.Service != b.Service && writesAbove && len(found.nodes[other.Source]) > 0
	})
}

// reportAbsent warns of the sources that no node has, except those that the deployment creates. It fails instead if the
// caller would wait for tasks that cannot start.
func (p *Deployment) reportAbsent(state projectfiles.State, found hostPaths, created []string) error {
	var remedies []string
	sources, fails := map[string][]string{}, false
	for _, b := range p.absentBinds(found) {
		if slices.Contains(created, b.Source) || found.isDenied(b.Source) && !convertible(b, state, found) {
			continue
		}
		// A node that does not answer is no reason to doubt a source that the stack already mounts.
		if len(found.unanswered) > 0 && !found.isDenied(b.Source) && state.BoundAt(b) == b.Source {
			continue
		}
		remedy, shown := p.remedy(b, state, found), b.Source
		if b.Relative {
			shown = projectfiles.Shown(b.Path)
		}
		if sources[remedy] == nil {
			remedies = append(remedies, remedy)
		}
		if !slices.Contains(sources[remedy], shown) {
			sources[remedy] = append(sources[remedy], shown)
		}
		onWindows := b.Relative && !path.IsAbs(b.Source)
		isCertain := !found.isDenied(b.Source) && len(found.unanswered) == 0
		// The swarm would advise a grant for a path of the client.
		isRefused := b.Relative && found.isDenied(b.Source) && p.o.Waits && !p.o.NoCopyFiles && p.mustFail(b, found)
		fails = fails || onWindows || isRefused || p.o.Waits && isCertain && p.mustFail(b, found)
	}
	var lines []string
	for _, remedy := range remedies {
		lines = append(lines, absence(sources[remedy], found)+": "+remedy)
	}
	if fails {
		return errors.New("the sources of bind mounts are missing, and nothing was changed\n" + strings.Join(lines, "\n"))
	}
	for _, line := range lines {
		p.warn(warning.HostPath, "warning: "+line)
	}
	return nil
}

// absence says what is known of some sources.
func absence(list []string, found hostPaths) string {
	sources := strings.Join(list, ", ")
	switch {
	case slices.ContainsFunc(list, found.isDenied):
		return sources + " would be mounted from a node, not from your project"
	case len(found.unanswered) > 0:
		return fmt.Sprintf("no node is known to have %s (no answer from %s)", sources, strings.Join(found.unanswered, ", "))
	}
	return "no node has " + sources
}

func (p *Deployment) remedy(b compose.Bind, state projectfiles.State, found hostPaths) string {
	switch helps := convertible(b, state, found) && !p.copiesFiles(state.Services); {
	case helps && b.Relative:
		return "`skep deploy --copy-files` copies the project's files to the nodes, and keeps its data directories in volumes"
	case helps:
		return "`skep deploy --copy-files` creates such directories on one node"
	case b.Relative && state.BoundAt(b) != b.Source:
		return "the stack was deployed from another directory. `skep deploy --copy-files` keeps the paths that it has on the nodes"
	case b.Relative || slices.Contains(found.used, b.Source):
		return "restore it on the node where the service ran"
	case path.Base(b.Source) == "docker.sock":
		return "start the daemons with --docker-socket " + b.Source + ", as the packages do, or use the label skep.api"
	}
	return "create or restore it on the nodes that may run the service, remove the mount, or mount a relative path and use --copy-files"
}
