package imagecopies

import (
	"cmp"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
)

// Look builds the View of the kept images from the swarm's state. The caller fills in Not and Since.
func Look(s *store.Snapshot, revisions *history.Images) View {
	kept := Kept(s)
	if len(kept) == 0 {
		return View{}
	}
	users := map[string][]string{} // services by digest
	for service := range s.Services() {
		for _, spec := range []*api.ServiceSpec{service.GetSpec(), service.GetPreviousSpec()} {
			for _, image := range imagespec.ImagesOf(spec.GetTask().GetContainer()) {
				if d := Digest(image); kept[d] != nil && !slices.Contains(users[d], service.GetId()) {
					users[d] = append(users[d], service.GetId())
				}
			}
		}
	}
	remembered := map[string]bool{} // a rollback can return to any revision
	for _, image := range revisions.In(s) {
		remembered[Digest(image)] = true
	}
	for _, image := range deployments.Images(s) {
		remembered[Digest(image)] = true
	}
	maps.Copy(remembered, neededByTasks(s))
	copies := map[string]int{}
	var v View
	for _, digest := range slices.Sorted(maps.Keys(kept)) {
		i := Image{Digest: digest, Name: kept[digest].GetName(), Used: len(users[digest]) > 0 || remembered[digest]}
		have, coming := map[string]bool{}, map[string]bool{}
		for _, id := range kept[digest].GetNodeIds() {
			have[id] = true
		}
		for _, id := range users[digest] {
			for t := range s.TasksByService(id) {
				switch {
				case !Needs(t, digest):
				case Had(t):
					have[t.GetNodeId()] = true
				case t.GetDesiredState() <= api.TaskState_RUNNING && t.GetStatus().GetState() < api.TaskState_RUNNING:
					coming[cmp.Or(t.GetNodeId(), t.GetId())] = true // an unassigned task will bring it to some node
				}
			}
		}
		for _, id := range slices.Sorted(maps.Keys(have)) {
			if Up(s.Node(id)) {
				i.Have = append(i.Have, id)
				copies[id]++
			}
			delete(coming, id)
		}
		i.Coming = len(coming)
		v.Images = append(v.Images, i)
	}
	for n := range s.Nodes() {
		if !Up(n) || !imagespec.TakesImages(n.GetDescription()) {
			continue
		}
		p := n.GetDescription().GetPlatform()
		v.Nodes = append(v.Nodes, Node{
			ID: n.GetId(), Platform: p.GetOs() + "/" + p.GetArchitecture(), Active: model.TakesTasks(n), Copies: copies[n.GetId()],
		})
	}
	return v
}

// neededByTasks returns the digests of the images with which tasks of existing services are meant to run. Such a task can
// outlast the revisions of its service, as in a long run of a job.
func neededByTasks(s *store.Snapshot) map[string]bool {
	digests := map[string]bool{}
	for t := range s.Tasks() {
		if t.GetDesiredState() <= api.TaskState_COMPLETE && !model.Terminal(t.GetStatus().GetState()) && s.Service(t.GetServiceId()) != nil {
			for _, image := range imagespec.ImagesOf(t.GetSpec().GetContainer()) {
				digests[Digest(image)] = true
			}
		}
	}
	return digests
}

// Up reports whether a node is connected or is expected to reconnect shortly.
func Up(n *api.Node) bool {
	switch n.GetStatus().GetState() {
	case api.NodeStatus_READY, api.NodeStatus_DISCONNECTED:
		return true
	case api.NodeStatus_UNKNOWN: // as after a leader change
		return n != nil
	case api.NodeStatus_DOWN:
	}
	return false
}

// Needs reports whether a task runs or mounts the image with the given digest.
func Needs(t *api.Task, digest string) bool {
	return slices.ContainsFunc(imagespec.ImagesOf(t.GetSpec().GetContainer()), func(image string) bool { return Digest(image) == digest })
}

// Had reports whether a task's node obtained its images, as shown by the task having a container ID.
func Had(t *api.Task) bool {
	return t.GetNodeId() != "" && t.GetStatus().GetContainer().GetContainerId() != ""
}
