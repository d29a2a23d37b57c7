package volumes

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/store"
)

// Warnings names the changes of a spec that separate a service from data that exists in the swarm. old is nil for a new
// service.
func Warnings(s *store.Snapshot, old, spec *api.ServiceSpec) (list []string) {
	if !Tracked(spec) {
		return nil
	}
	rs, name := open(s), spec.GetAnnotations().GetName()
	t := standIn(&api.Service{Id: rs.s.IDByName(model.Services, name), Spec: spec}, firstSlot(s, spec))
	losesProtection := old != nil && Protects(s, old) && !Protects(s, spec)
	changesLabel := volumespec.Stays(old.GetAnnotations()) || volumespec.OptsOutOfStay(spec.GetAnnotations())
	if losesProtection && !changesLabel && volumespec.HasLocalVolume(spec.GetTask()) {
		list = append(list, fmt.Sprintf("service %s no longer waits for its data when its node is down: add the label %s=true to keep that",
			name, volumespec.StayLabel))
	}
	if text := rs.placementWarning(spec, t); text != "" {
		list = append(list, "service "+name+" "+text)
	}
	return append(list, SharingWarnings(s, old, spec)...)
}

// SharingWarnings names the tasks of a spec that will not see what others write to a volume. Unlike the other warnings,
// these need no data to exist yet. old is nil for a new service. A volume that replaces a directory of a project gets
// other advice: the compose file does not declare it, so a user cannot label it.
func SharingWarnings(s *store.Snapshot, old, spec *api.ServiceSpec) []string {
	list, name := separationWarnings(s, old, spec), spec.GetAnnotations().GetName()
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		if m.GetVolumeOptions().GetLabels()[volumespec.FilesLabel] != volumespec.FilesCopy || volumespec.OptsOutOfStay(spec.GetAnnotations()) {
			continue
		}
		if i := slices.Index(list, writingReplicasWarning(name, m.GetSource(), nodesFor(s.Whole(), spec))); i >= 0 {
			list[i] = fmt.Sprintf("service %s has several replicas with volume %s, a directory of its project: each node gets a separate "+
				"copy, with only the initial files. If they must all see the same files, set deploy.replicas in the compose file, and deploy it",
				name, m.GetSource())
		}
	}
	return list
}

// placementWarning says why the first task of a spec will not start on the data of its volumes, or returns "".
func (rs *recordSet) placementWarning(spec *api.ServiceSpec, t *api.Task) string {
	at := rs.locate(spec, t)
	if at.Undecided != "" {
		return "will wait, because " + at.Undecided
	}
	q := rs.query(spec, t)
	why := func(c *nodeCopy) string {
		switch n := rs.s.Node(c.GetNodeId()); {
		case !q.eligible(c):
			return "which its constraints exclude"
		case down(n):
			return "which is down or not in the swarm"
		case n.GetSpec().GetAvailability() != api.NodeSpec_ACTIVE && !volumespec.KeepsUntilMoved(n, spec.GetAnnotations(), spec.GetTask()):
			return "which is drained or paused"
		default:
			return ""
		}
	}
	if text := why(&nodeCopy{NodeId: at.NodeID}); at.NodeID != "" && text != "" && at.Required {
		step := "`skep volume move` moves it, and the label " + volumespec.StayLabel + "=false starts without it"
		if at.Volume == "" {
			step = "copy its directories, and run `skep volume assign " + spec.GetAnnotations().GetName() + " NODE`"
		}
		if down(rs.s.Node(at.NodeID)) {
			step = "bring it back, or see `skep status` for the alternatives"
		}
		return fmt.Sprintf("will wait, because its data%s is on node %s, %s: %s", inVolume(at.Volume), at.Hostname, text, step)
	}
	for _, m := range mountsOf(t) {
		r := rs.get(m.name)
		c := homeOf(r)
		if u := consumerOf(r, q.slot); u.GetNodeId() != "" && keepsCopy(u) {
			c = copyOn(r, u.GetNodeId())
		} else if m.copies == volumespec.CopiesSeparate {
			continue
		}
		if mayHaveHome(r) && hasData(c) && (why(c) != "" || c.GetNodeId() != at.NodeID) {
			return fmt.Sprintf("will get a separate copy of volume %s, whose data is on node %s, %s", m.name, c.GetHostname(),
				cmp.Or(why(c), "where it does not run"))
		}
	}
	return ""
}

func inVolume(name string) string {
	if name == "" {
		return ""
	}
	return " in volume " + name
}
