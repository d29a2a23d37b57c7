package insight

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
)

// measureTimeout bounds the wait for nodes that measure anonymous volumes. They stop after a second.
const measureTimeout = 2 * time.Second

// MeasureAnonymous returns the anonymous volumes of tasks, as they are now. It calls only the nodes that have reported
// such a volume for one of the tasks. For a node that does not answer in time, it returns the last report.
func (i *Server) MeasureAnonymous(ctx context.Context, tasks []*api.Task) []*skepv1.AnonymousVolume {
	reported := map[string][]*skepv1.AnonymousVolume{} // by node ID
	i.locked(func() {
		for _, t := range tasks {
			if list := i.observer.AnonymousVolumes(t); len(list) > 0 {
				reported[t.GetNodeId()] = append(reported[t.GetNodeId()], list...)
			}
		}
	})
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	nodes := slices.Sorted(maps.Keys(reported))
	measured := make([][]*skepv1.AnonymousVolume, len(nodes))
	var group sync.WaitGroup
	for n, id := range nodes {
		group.Go(func() { measured[n] = i.measureOn(ctx, id, reported[id]) })
	}
	group.Wait()
	return slices.Concat(measured...)
}

func (i *Server) measureOn(ctx context.Context, nodeID string, reported []*skepv1.AnonymousVolume) []*skepv1.AnonymousVolume {
	if i.Volumes == nil || i.state.Unscoped().View().Node(nodeID).GetStatus().GetState() == api.NodeStatus_DOWN {
		return reported
	}
	var ids []string
	for _, v := range reported {
		ids = append(ids, v.GetTaskId())
	}
	reply, err := i.Volumes.Call(ctx, nodeID, &skepv1.VolumeCall{Action: skepv1.VolumeCall_MEASURE_ANONYMOUS, Names: slices.Compact(ids)})
	if err != nil {
		return reported
	}
	return slices.DeleteFunc(reply.GetAnonymous(), func(v *skepv1.AnonymousVolume) bool { return !slices.Contains(ids, v.GetTaskId()) })
}
