// Package jobs serves the requests about scheduled jobs and one-off commands: it lists, requests and cancels runs,
// and pauses schedules. It keeps no state. Package control/schedules starts and ends the runs.
package jobs

import (
	"cmp"
	"context"
	"io"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/jobs"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server implements skepv1.JobsServer.
type Server struct {
	skepv1.UnimplementedJobsServer

	state  txn.State
	random io.Reader
}

// New returns a Server that takes IDs from random.
func New(all replica.State, random io.Reader) *Server {
	return &Server{state: txn.New(all), random: random}
}

func notScheduled(service *api.Service) error {
	return model.Errorf(model.Precondition, "service %s is not a job with the label %s: to run a command with its settings, "+
		"use `skep run %[1]s -- COMMAND`", model.NameOf(service), workload.ScheduleLabel)
}

// ListRuns returns the recent runs of a scheduled job or a one-off command.
func (o *Server) ListRuns(ctx context.Context, req *skepv1.ListRunsRequest) (*skepv1.ListRunsResponse, error) {
	service, s, err := txn.Read[*api.Service](ctx, o.state, model.Services, req.GetServiceId())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	if !workload.HasRuns(service.GetSpec()) {
		return nil, wire.ToStatus(notScheduled(service))
	}
	r := jobs.Find(s, service.GetId())
	tasks := slices.SortedFunc(s.TasksByService(service.GetId()), func(a, b *api.Task) int {
		return a.GetMeta().GetCreatedAt().AsTime().Compare(b.GetMeta().GetCreatedAt().AsTime())
	})
	for _, run := range r.GetRuns() {
		for _, t := range tasks {
			if t.GetJobIteration().GetIndex() != run.GetNumber() || t.GetDesiredState() == api.TaskState_REMOVE {
				continue
			}
			status := t.GetStatus()
			task := &skepv1.JobTask{
				Id: t.GetId(), Started: status.GetState() >= api.TaskState_RUNNING && status.GetContainer().GetContainerId() != "",
			}
			if status.GetState() < api.TaskState_RUNNING {
				task.Waiting = status.GetErr()
			}
			if workload.AwaitsClient(t) && feature.HoldsCommands(s.Whole().Node(t.GetNodeId()).GetDescription()) {
				task.AttachTo = status.GetContainer().GetContainerId()
			}
			run.Tasks = append(run.Tasks, task)
		}
	}
	return &skepv1.ListRunsResponse{Runs: r.GetRuns(), Next: r.GetNext(), Paused: r.GetPaused(), Queued: r.GetQueued() != nil}, nil
}

// StartRun requests a run of a scheduled job.
func (o *Server) StartRun(ctx context.Context, req *skepv1.StartRunRequest) (*skepv1.StartRunResponse, error) {
	resp := &skepv1.StartRunResponse{ServiceId: req.GetServiceId()}
	err := o.edit(ctx, req.GetServiceId(), workload.Scheduled, func(service *api.Service, r *skepv1.JobRecord) (err error) {
		resp.ServiceName = model.NameOf(service)
		resp.Number, err = jobs.Request(service, r, wire.PrincipalOf(ctx).GetWho())
		return err
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// CancelRun stops the run in progress of a scheduled job or a one-off command.
func (o *Server) CancelRun(ctx context.Context, req *skepv1.CancelRunRequest) (*skepv1.CancelRunResponse, error) {
	resp := &skepv1.CancelRunResponse{ServiceId: req.GetServiceId()}
	err := o.edit(ctx, req.GetServiceId(), workload.HasRuns, func(service *api.Service, r *skepv1.JobRecord) (err error) {
		resp.ServiceName = model.NameOf(service)
		resp.Number, err = jobs.Cancel(service, r)
		return err
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// SetPaused pauses or resumes the schedule of a job.
func (o *Server) SetPaused(ctx context.Context, req *skepv1.SetPausedRequest) (*skepv1.SetPausedResponse, error) {
	err := o.edit(ctx, req.GetServiceId(), workload.Scheduled, func(_ *api.Service, r *skepv1.JobRecord) error {
		jobs.SetPaused(r, req.GetPaused())
		return nil
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	if req.GetPaused() {
		return &skepv1.SetPausedResponse{State: "schedule paused"}, nil
	}
	return &skepv1.SetPausedResponse{State: "schedule resumed"}, nil
}

// edit changes the record of a job in the caller's scope, if applies accepts its spec. The service itself, which has
// been admitted, does not change.
func (o *Server) edit(
	ctx context.Context, id string, applies func(*api.ServiceSpec) bool, change func(*api.Service, *skepv1.JobRecord) error,
) error {
	_, err := o.state.Unscoped().Update(ctx, func(tx *store.Tx) error {
		s, err := scope.View(ctx, tx.Snapshot())
		if err != nil {
			return err
		}
		service, err := txn.Lookup[*api.Service](s, model.Services, id)
		if err != nil {
			return err
		}
		if !applies(service.GetSpec()) {
			return notScheduled(service)
		}
		r := cmp.Or(jobs.Find(s, id), new(skepv1.JobRecord))
		if err := change(service, r); err != nil {
			return err
		}
		return jobs.Put(tx, o.random, id, r)
	})
	return err
}

// RunCommand creates a one-off command. It passes admission like any other new service of the caller.
func (o *Server) RunCommand(ctx context.Context, req *skepv1.RunCommandRequest) (*skepv1.StartRunResponse, error) {
	id, err := model.NewID(o.random)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	job := &api.Service{Id: id, SpecVersion: new(api.Version), JobStatus: &api.JobStatus{JobIteration: new(api.Version)}}
	err = o.state.Update(admission.OneOff(ctx), func(tx *store.Tx) error {
		s := tx.Snapshot()
		service, err := txn.Lookup[*api.Service](s, model.Services, req.GetServiceId())
		if err != nil {
			return err
		}
		job.Spec, err = jobs.CommandSpec(s, service, req, id[len(id)-5:])
		if err != nil {
			return err
		}
		if err := cmp.Or(admission.ValidateService(job.GetSpec()), admission.CheckService(s, job.GetSpec(), id),
			admission.Complete(ctx, s, nil, job.GetSpec())); err != nil {
			return err
		}
		return tx.Create(job)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &skepv1.StartRunResponse{ServiceId: id, ServiceName: model.NameOf(job), Number: 1}, nil
}
