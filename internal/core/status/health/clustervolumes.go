package health

import (
	"fmt"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
)

// clusterVolumeProblems reports the errors of CSI drivers that have lasted.
func clusterVolumeProblems(e *evaluation) []*skepv1.Problem {
	var list []*skepv1.Problem
	for v := range clustervol.All(e.State) {
		failures := e.volumeFailures(v)
		if len(failures) == 0 || !e.lasted(clustervol.FailingSince(v), Grace) {
			continue
		}
		list = append(list, withCommand("docker volume inspect "+model.NameOf(v), failures[:1])...)
	}
	return list
}

// volumeFailures describes the errors that the leader and the nodes have with a cluster volume.
func (e *evaluation) volumeFailures(v *api.Volume) (list []*skepv1.Problem) {
	add := func(nodeID, failure string) {
		where := ""
		if n := e.State.Node(nodeID); n != nil {
			where = " on node " + model.NodeName(n)
		} else if nodeID != "" {
			where = " on the removed node " + nodeID
		}
		if failure != "" {
			list = append(list, Type{problemcode.ClusterVolume, Impaired, OfSwarm}.Plain("cluster volume "+model.NameOf(v)+where, failure)...)
		}
	}
	add("", clustervol.Failure(v))
	for _, st := range v.GetPublishStatus() {
		add(st.GetNodeId(), st.GetMessage())
	}
	reports := e.Observed.GetReports()
	for _, id := range slices.Sorted(maps.Keys(reports)) {
		add(id, reports[id].GetVolumeErrors()[v.GetId()])
	}
	return list
}

// clusterVolumeNotes describes the errors of a service's cluster volumes, and the nodes that are giving them up.
func (e *evaluation) clusterVolumeNotes(service *api.Service) []string {
	var notes []string
	mounts := slices.DeleteFunc(slices.Clone(service.GetSpec().GetTask().GetContainer().GetMounts()), func(m *api.Mount) bool {
		return !volumespec.IsClusterMount(m)
	})
	for v := range clustervol.All(e.State) {
		if !slices.ContainsFunc(mounts, func(m *api.Mount) bool { return clustervol.Matches(v, m.GetSource()) }) {
			continue
		}
		notes = append(notes, texts(e.volumeFailures(v))...)
		for _, st := range v.GetPublishStatus() {
			if n := e.State.Node(st.GetNodeId()); isDown(n) && !nodespec.LeasesExpired(n) {
				notes = append(notes, fmt.Sprintf("cluster volume %s is attached to node %s, which is down: "+
					"it is detached when the node's lease has expired", model.NameOf(v), model.NodeName(n)))
			}
		}
	}
	return notes[:min(len(notes), MaxNamed)]
}
