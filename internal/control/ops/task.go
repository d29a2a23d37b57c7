package ops

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// GetTask returns a task.
func (o *Ops) GetTask(ctx context.Context, req *api.GetTaskRequest) (*api.GetTaskResponse, error) {
	t, state, err := txn.Read[*api.Task](ctx, o.state, model.Tasks, req.GetTaskId())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.GetTaskResponse{Task: orch.AsReported(t, state.Node(t.GetNodeId()))}, nil
}

// ListTasks returns the tasks that match all filters.
func (o *Ops) ListTasks(ctx context.Context, req *api.ListTasksRequest) (*api.ListTasksResponse, error) {
	f := req.GetFilters()
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(api.ListTasksResponse)
	for t := range candidates(s, f) {
		t := orch.AsReported(t, s.Node(t.GetNodeId()))
		name := model.TaskName(t)
		if within(name, f.GetNames()) && begins(name, f.GetNamePrefixes()) && begins(t.GetId(), f.GetIdPrefixes()) &&
			labelled(t.GetServiceAnnotations().GetLabels(), f.GetLabels()) &&
			within(t.GetServiceId(), f.GetServiceIds()) && within(t.GetNodeId(), f.GetNodeIds()) &&
			within(t.GetDesiredState(), f.GetDesiredStates()) && within(runtimeOf(t.GetSpec()), f.GetRuntimes()) &&
			(!f.GetUpToDate() || upToDate(s, t)) {
			resp.Tasks = append(resp.Tasks, t)
		}
	}
	return resp, nil
}

// candidates yields a superset of the tasks that match, by the narrowest index.
func candidates(s *store.Snapshot, f *api.ListTasksRequest_Filters) func(func(*api.Task) bool) {
	switch stack := f.GetLabels()[stackname.Label]; {
	case len(f.GetServiceIds()) == 1:
		return s.TasksByService(f.GetServiceIds()[0])
	case len(f.GetServiceIds()) > 1 && !slices.Contains(f.GetServiceIds(), ""): // tasks without a service are not indexed
		var list []*api.Task
		for _, id := range slices.Compact(slices.Sorted(slices.Values(f.GetServiceIds()))) {
			list = slices.AppendSeq(list, s.TasksByService(id))
		}
		return slices.Values(store.SortByID(list))
	case stack != "":
		return s.TasksOfStack(stack)
	case len(f.GetNodeIds()) == 1:
		return s.TasksByNode(f.GetNodeIds()[0])
	default:
		return s.Tasks()
	}
}

// runtimeOf returns the runtime name that filters match for a task or service.
func runtimeOf(spec *api.TaskSpec) string {
	if imagespec.PluginOf(spec) != nil {
		return "plugin"
	}
	switch r := spec.GetRuntime().(type) {
	case *api.TaskSpec_Attachment:
		return "attachment"
	case *api.TaskSpec_Generic:
		return r.Generic.GetKind()
	default:
		return "container"
	}
}

// upToDate reports whether a task is what its service now asks for, or of its job's
// present iteration. A task of an older spec that need not be replaced is up to date.
func upToDate(s *store.Snapshot, t *api.Task) bool {
	service := s.Service(t.GetServiceId())
	if service == nil {
		return false
	}
	if job := service.GetSpec().GetReplicatedJob(); job != nil && job.GetTotalCompletions() == 0 && workload.Scheduled(service.GetSpec()) {
		return false // Docker's client would wait for its tasks to number zero
	}
	if status := service.GetJobStatus(); status != nil {
		return t.GetJobIteration() != nil && t.GetJobIteration().GetIndex() == status.GetJobIteration().GetIndex()
	}
	return !orch.Dirty(service, t, s.Node(t.GetNodeId()))
}

// RemoveTask deletes a task from the state.
func (o *Ops) RemoveTask(ctx context.Context, req *api.RemoveTaskRequest) (*api.RemoveTaskResponse, error) {
	if err := txn.RequireID(req.GetTaskId()); err != nil {
		return nil, wire.ToStatus(err)
	}
	err := o.update(ctx, func(tx *store.Tx) error {
		if tx.Snapshot().Task(req.GetTaskId()) == nil {
			return model.NotFoundError("task", req.GetTaskId())
		}
		return tx.Remove(model.Tasks, req.GetTaskId())
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(api.RemoveTaskResponse), nil
}
