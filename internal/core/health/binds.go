package health

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/hostdirs"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// bindProblems reports the tasks that wait for a directory, and the services that are apart from the data of a bind mount.
func bindProblems(e *evaluation) (list []*skepv1.Problem) {
	for _, v := range e.withLabel(volumespec.HostDirsLabel) {
		if len(volumespec.HostDirs(v.record.GetSpec().GetAnnotations().GetLabels())) == 0 {
			continue
		}
		for _, t := range sortedBySlot(e.State, v.GetId()) {
			if reason.OfTask(t).Has(reason.DirectoryMissing) && e.lasted(model.StatusTime(t), Grace) {
				list = append(list, &skepv1.Problem{
					Code: "directory-missing", Severity: Impaired, Kind: OfServices, Names: []string{v.GetName()}, Since: stamp(model.StatusTime(t)),
					Text: "service " + v.GetName() + " waits, because " + t.GetStatus().GetErr(), Command: "skep explain " + v.GetName(),
				})
				break
			}
		}
	}
	for _, f := range e.binds {
		if f.Kind != hostdirs.Separate {
			p := e.bindProblem(f)
			p.Severity, list = Impaired, append(list, p)
		}
	}
	return list
}

// bindNotes notes the directories that services do not share, in a way that may be intended.
func bindNotes(e *evaluation) (list []*skepv1.Problem) {
	for _, f := range e.binds {
		if f.Kind == hostdirs.Separate {
			list = append(list, e.bindProblem(f))
		}
	}
	return list
}

// serviceBindNotes describes the findings about the bind mounts of one service.
func (e *evaluation) serviceBindNotes(serviceID string) (notes []string) {
	if len(hostdirs.Binds(e.State.Service(serviceID).GetSpec().GetTask())) == 0 {
		return nil
	}
	for _, f := range e.bindFindings() {
		if f.Task.GetServiceId() == serviceID {
			notes = append(notes, e.bindProblem(f).GetText())
		}
	}
	return notes
}

func (e *evaluation) bindFindings() []hostdirs.Finding {
	return hostdirs.Findings(e.State, func(nodeID, path string) bool {
		return slices.Contains(e.Observed.GetReports()[nodeID].GetLocalPaths(), path)
	})
}

// bindProblem describes a finding, without a severity.
func (e *evaluation) bindProblem(f hostdirs.Finding) *skepv1.Problem {
	name, node := f.Task.GetServiceAnnotations().GetName(), model.NodeName(e.State.Node(f.Task.GetNodeId()))
	code, other := "directory-split", "service "+f.Other+" uses "+f.Data.GetPath()
	switch f.Kind {
	case hostdirs.LeftBehind:
		code, other = "directory-left-behind", "has left its earlier data"
	case hostdirs.Separate:
		code = "directory-separate"
	case hostdirs.Split:
	}
	return &skepv1.Problem{
		Code: code, Kind: OfServices, Names: []string{name}, Since: f.Data.GetLeftAt(), Command: "skep explain " + name,
		Text: fmt.Sprintf("service %s uses %s on node %s, and %s on node %s. Skep does not copy files between them. To use that data, %s. "+
			"If this is intended, run `skep volume dismiss %[1]s`", name, f.Path, node, other, f.Data.GetHostname(), e.bindAdvice(f)),
	}
}

// bindAdvice says how the task of a finding gets to the node of the other data.
func (e *evaluation) bindAdvice(f hostdirs.Finding) string {
	spec, to := e.State.Service(f.Task.GetServiceId()).GetSpec(), f.Data.GetHostname()
	name := spec.GetAnnotations().GetName()
	assign := "`skep volume assign " + volumes.SlotName(&skepv1.Slot{Service: name, Slot: f.Task.GetSlot()}) + " " + to + "`"
	var first string
	if node := e.State.Node(f.Data.GetNodeId()); node == nil || isDown(node) {
		first = "bring that node back, then "
	} else if !f.Allowed {
		first = "remove the constraints that exclude that node, then "
	}
	switch {
	case volumespec.HasLocalVolume(spec.GetTask()):
		return fmt.Sprintf("%srun `skep scale %s=0`, copy its volumes to %s, and run %s and `skep scale %[2]s=%[5]d`",
			first, name, to, assign, model.Replicas(spec))
	case volumespec.Stays(spec.GetAnnotations()):
		return first + "run " + assign
	default:
		return first + "add the constraint `node.hostname==" + to + "`"
	}
}
