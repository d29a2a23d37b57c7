package ops

import (
	"context"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// ListServiceStatuses counts the tasks of services, all wanted services at once so
// that `service ls` needs no task list. Unknown ids get zeros.
func (o *Ops) ListServiceStatuses(ctx context.Context, req *api.ListServiceStatusesRequest) (*api.ListServiceStatusesResponse, error) {
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(api.ListServiceStatusesResponse)
	for _, id := range req.GetServices() {
		resp.Statuses = append(resp.Statuses, serviceStatus(s, id))
	}
	return resp, nil
}

func serviceStatus(s *store.Snapshot, id string) *api.ListServiceStatusesResponse_ServiceStatus {
	status := &api.ListServiceStatusesResponse_ServiceStatus{ServiceId: id}
	service := s.Service(id)
	if service == nil {
		return status
	}
	spec := service.GetSpec()
	status.DesiredTasks = spec.GetReplicated().GetReplicas() + spec.GetReplicatedJob().GetMaxConcurrent()
	// Docker counts completed tasks only for jobs. Without the count, a service that ran once and
	// succeeded would look like one that is not running.
	status.CompletedTasks = min(orch.Finished(service, s.TasksByService(id)), spec.GetReplicated().GetReplicas())
	for t := range s.TasksByService(id) {
		if model.IsJob(spec) && t.GetJobIteration().GetIndex() != service.GetJobStatus().GetJobIteration().GetIndex() {
			continue
		}
		state, node := t.GetStatus().GetState(), s.Node(t.GetNodeId())
		if orch.Runs(t, node) {
			status.RunningTasks++
		}
		if model.IsJob(spec) && state == api.TaskState_COMPLETE {
			status.CompletedTasks++
		}
		if spec.GetGlobal() != nil && t.GetDesiredState() == api.TaskState_RUNNING && node.GetStatus().GetState() != api.NodeStatus_DOWN {
			status.DesiredTasks++
		}
		if spec.GetGlobalJob() != nil && t.GetDesiredState() == api.TaskState_COMPLETE && state < api.TaskState_COMPLETE {
			status.DesiredTasks++
		}
	}
	return status
}
