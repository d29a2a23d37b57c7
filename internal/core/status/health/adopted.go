package health

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/importpin"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// This file reports the problems that only imported services have.

// pinnedProblems reports the imported services that cannot run because of the constraint that keeps them on their node.
func pinnedProblems(e *evaluation) (list []*skepv1.Problem) {
	for _, v := range e.withLabel(adoptedspec.Label) {
		id := adoptedspec.Node(v.record.GetSpec())
		if id == "" || !e.waitsForPinnedNode(v, e.State.Node(id)) {
			continue
		}
		p := &skepv1.Problem{
			Code: problemcode.ImportedNode, Severity: Impaired, Kind: OfServices, Names: []string{v.GetName()},
			Text: importpin.Explain(e.State, v.record, ""), Command: "skep explain " + v.GetName(), Since: v.GetShortSince(),
		}
		list, e.needs[p] = append(list, p), id
	}
	return list
}

// waitsForPinnedNode reports whether a service lacks a task because its node, nil if it was removed, takes none, or lacks
// its volumes.
func (e *evaluation) waitsForPinnedNode(v *service, n *api.Node) bool {
	if isGlobal(v.record) {
		return n == nil
	}
	return slices.ContainsFunc(sortedBySlot(e.State, v.GetId()), func(t *api.Task) bool {
		if t.GetNodeId() != "" || t.GetStatus().GetErr() == "" {
			return false
		}
		at := volumes.Locate(e.State, t)
		hasDataElsewhere := at.NodeID != "" && at.NodeID != n.GetId()
		isBlocked := n == nil || isDown(n) || n.GetSpec().GetAvailability() != api.NodeSpec_ACTIVE || hasDataElsewhere
		return isBlocked && at.Held == "" && (n == nil || isDown(n) || e.lasted(model.StatusTime(t), Grace))
	})
}

// pinnedNotes explains the constraint of an imported service.
func (e *evaluation) pinnedNotes(v *api.Service) []string {
	if text := importpin.Explain(e.State, v, ""); text != "" {
		return []string{text}
	}
	return nil
}

// dockerWriterProblems reports the imported services whose data a container of Docker Engine can write to as well.
func dockerWriterProblems(e *evaluation) (list []*skepv1.Problem) {
	seen := map[string]bool{} // the replicas on a node have the same fault
	for t, f := range e.taskFaults() {
		if f.GetKind() != skepv1.TaskFault_KIND_DOCKER_WRITER {
			continue
		}
		name := t.GetServiceAnnotations().GetName()
		text := "service " + name + ": on node " + model.NodeName(e.State.Node(t.GetNodeId())) + ", " + e.faultText(f)
		if !seen[text] {
			seen[text], list = true, append(list, &skepv1.Problem{
				Code: problemcode.DirectoryTwoWriters, Severity: Impaired, Kind: OfServices, Names: []string{name}, Text: text,
				Since: f.GetSince(), Command: "skep explain " + name,
			})
		}
	}
	return list
}

// dockerWriterText describes a fault with its remedy. The containers of a host are outside every scope.
func (e *evaluation) dockerWriterText(f *skepv1.TaskFault) string {
	text := f.GetDetail() + ". Two writers can corrupt the data: "
	if e.State.Scoped() {
		return text + "ask an admin to stop that container, then check the data"
	}
	return text + "on that host, run `docker stop " + strings.Join(f.GetDockerContainers(), " ") + "` against Docker Engine, " +
		"then check the data. `docker compose up` starts the whole project again, so stop its other containers too, which " +
		"`docker ps --filter label=com.docker.compose.project` lists, and use `skep deploy` instead"
}
