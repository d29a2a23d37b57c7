package health

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/status/remedy"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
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
					Code: problemcode.DirectoryMissing, Severity: Impaired, Kind: OfServices, Names: []string{v.GetName()},
					Since: stamp(model.StatusTime(t)),
					Text:  "service " + v.GetName() + " waits, because " + t.GetStatus().GetErr(), Command: "skep explain " + v.GetName(),
				})
				break
			}
		}
	}
	for _, f := range e.binds {
		if f.Kind != hostdirs.Separate {
			list = append(list, e.advised(e.bindProblem(f))...)
		}
	}
	return list
}

// bindNotes notes the directories that services do not share, in a way that may be intended.
func bindNotes(e *evaluation) (list []*skepv1.Problem) {
	for _, f := range e.binds {
		if f.Kind == hostdirs.Separate {
			list = append(list, e.advised(e.bindProblem(f))...)
		}
	}
	return list
}

// serviceBindNotes describes the findings about the bind mounts of one service.
func (e *evaluation) serviceBindNotes(serviceID string) []string {
	if len(hostdirs.Binds(e.State.Service(serviceID).GetSpec().GetTask())) == 0 {
		return nil
	}
	var list []dataProblem
	for _, f := range e.bindFindings() {
		if f.Task.GetServiceId() == serviceID {
			list = append(list, e.bindProblem(f))
		}
	}
	return e.explained(list)
}

func (e *evaluation) bindFindings() []hostdirs.Finding {
	return hostdirs.Findings(e.State, func(nodeID, path string) bool {
		return slices.Contains(e.Observed.GetReports()[nodeID].GetLocalPaths(), path)
	})
}

// bindProblem describes a finding. One that may be intended has no severity.
func (e *evaluation) bindProblem(f hostdirs.Finding) dataProblem {
	name, node := f.Task.GetServiceAnnotations().GetName(), model.NodeName(e.State.Node(f.Task.GetNodeId()))
	code, severity, other := problemcode.DirectorySplit, Impaired, "service "+f.Other+" uses "+f.Data.GetPath()
	switch f.Kind {
	case hostdirs.LeftBehind:
		code, other = problemcode.DirectoryLeftBehind, "has left its earlier data"
	case hostdirs.Separate:
		code, severity = problemcode.DirectorySeparate, 0
	case hostdirs.Split:
	}
	text := fmt.Sprintf("service %s uses %s on node %s, and %s on node %s. Skep does not copy files between them",
		name, f.Path, node, other, f.Data.GetHostname())
	p := aboutData(code, name, text, func(a remedy.Advisor) []*skepv1.Remedy {
		slot := &skepv1.Slot{Service: name, Slot: f.Task.GetSlot()}
		return []*skepv1.Remedy{a.UseDirectory(slot, f.Data.GetNodeId(), f.Data.GetHostname()), a.DismissService("accept this", name)}
	})
	p.Severity, p.Since, p.Command = severity, f.Data.GetLeftAt(), "skep explain "+name
	return p
}
