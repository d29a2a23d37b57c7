package jobs

import (
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

// The states of a run.
const (
	Running   = skepv1.JobRun_STATE_RUNNING
	Succeeded = skepv1.JobRun_STATE_SUCCEEDED
	Failed    = skepv1.JobRun_STATE_FAILED
	Stopped   = skepv1.JobRun_STATE_STOPPED
)

// defaultRestarts gives a run three attempts. Unlimited attempts would block all later runs.
const defaultRestarts = 2

func records() store.Collection[*skepv1.JobRecord] {
	return store.Collection[*skepv1.JobRecord]{Kind: model.JobKind, Description: "the schedule and the recent runs of a job"}
}

// Find returns the record of a service regardless of the snapshot's scope, or nil. The caller owns it.
func Find(s *store.Snapshot, serviceID string) *skepv1.JobRecord {
	return records().Get(s.Whole(), serviceID)
}

// ServiceOf returns the ID of the service whose record an object is, or "".
func ServiceOf(o model.Object) string {
	if r, ok := o.(*api.Resource); ok && r.GetKind() == model.JobKind {
		return strings.TrimPrefix(r.GetAnnotations().GetName(), model.JobKind+"/")
	}
	return ""
}

// BeginsToFail reports whether an event records a failed run of a job whose last run had not failed.
func BeginsToFail(e model.Event) bool {
	failed := func(o model.Object) bool {
		r, _ := o.(*api.Resource)
		return Newest(records().Decode(r), Succeeded, Failed).GetState() == Failed
	}
	return failed(e.New) && !failed(e.Old)
}

// Put stores the record of a service, or removes it if record is nil. IDs are taken from random.
func Put(tx *store.Tx, random io.Reader, serviceID string, record *skepv1.JobRecord) error {
	if record != nil {
		return records().Put(tx, random, serviceID, record)
	}
	if r := records().Resource(tx.Snapshot(), serviceID); r != nil {
		return tx.Remove(model.Resources, r.GetId())
	}
	return nil
}

// Newest returns the newest run with one of the states, or with any state if none is given. It may return nil.
func Newest(r *skepv1.JobRecord, states ...skepv1.JobRun_State) *skepv1.JobRun {
	for _, run := range r.GetRuns() {
		if len(states) == 0 || slices.Contains(states, run.GetState()) {
			return run
		}
	}
	return nil
}

// InProgress returns the run whose tasks run or are still stopping, or nil.
func InProgress(r *skepv1.JobRecord) *skepv1.JobRun {
	if run := Newest(r); run.GetEnded() == nil {
		return run
	}
	return nil
}

// Active returns the service as it was when its running run began, with the defaults of a run. It returns nil if no run
// is running.
func Active(service *api.Service, r *skepv1.JobRecord) *api.Service {
	spec := new(api.ServiceSpec)
	if Newest(r).GetState() != Running || proto.Unmarshal(r.GetSpec(), spec) != nil || spec.GetTask() == nil {
		return nil
	}
	if job := spec.GetReplicatedJob(); job != nil && job.GetTotalCompletions() == 0 {
		job.TotalCompletions, job.MaxConcurrent = 1, 1
	}
	if spec.GetTask().GetRestart() == nil {
		spec.Task.Restart = &api.RestartPolicy{Condition: model.DefaultRestartCondition}
	}
	if policy := spec.GetTask().GetRestart(); policy.GetMaxAttempts() == 0 {
		policy.MaxAttempts, policy.Window = defaultRestarts, nil
	}
	return &api.Service{
		Id: service.GetId(), Meta: service.GetMeta(), Endpoint: service.GetEndpoint(),
		Spec: spec, SpecVersion: &api.Version{Index: r.GetSpecVersion()},
		JobStatus: &api.JobStatus{JobIteration: &api.Version{Index: Newest(r).GetNumber()}},
	}
}

// ForOrchestrator returns what orch needs to know about the runs of a service, or nil if it has none.
func ForOrchestrator(s *store.Snapshot, service *api.Service) *orch.JobRuns {
	if !workload.HasRuns(service.GetSpec()) {
		return nil
	}
	r := Find(s, service.GetId())
	out := &orch.JobRuns{Active: Active(service, r), Pending: r == nil}
	for _, run := range withLogs(r) {
		out.Kept = append(out.Kept, run.GetNumber())
	}
	return out
}

// withLogs returns the runs whose tasks are kept: the newest, the last success and the last failure.
func withLogs(r *skepv1.JobRecord) []*skepv1.JobRun {
	return slices.DeleteFunc([]*skepv1.JobRun{Newest(r), Newest(r, Succeeded), Newest(r, Failed)},
		func(run *skepv1.JobRun) bool { return run == nil })
}

// Request queues a run that a user asks for, and returns the number that it will have.
func Request(service *api.Service, r *skepv1.JobRecord, who string) (uint64, error) {
	name, overlap := model.NameOf(service), service.GetSpec().GetAnnotations().GetLabels()[OverlapLabel]
	switch run := InProgress(r); {
	case r.GetQueued() != nil:
		return 0, model.Errorf(model.Precondition, "job %s already has a run that waits to start: see `skep runs %[1]s`", name)
	case run != nil && overlap != wait && overlap != replace:
		return 0, model.Errorf(model.Precondition, "run %d of job %s is still in progress: wait for it, cancel it with "+
			"`skep run --cancel %[2]s`, or set the label %[3]s to wait or replace", run.GetNumber(), name, OverlapLabel)
	}
	r.Queued = &skepv1.JobRun{RequestedBy: who}
	return service.GetJobStatus().GetJobIteration().GetIndex() + 1, nil
}

// Cancel stops the run in progress and returns its number. A run whose tasks are already stopping keeps its result, and
// a queued run still starts.
func Cancel(service *api.Service, r *skepv1.JobRecord) (uint64, error) {
	run := InProgress(r)
	if run == nil {
		return 0, model.Errorf(model.Precondition, "job %s has no run in progress: see `skep runs %[1]s`", model.NameOf(service))
	}
	if run.GetState() == Running {
		run.State, run.Reason, r.Spec = Stopped, canceledReason, nil
	}
	return run.GetNumber(), nil
}

// SetPaused pauses or resumes a schedule. Times that were due during the pause are not made up.
func SetPaused(r *skepv1.JobRecord, paused bool) {
	if r.GetPaused() == paused {
		return
	}
	// Without a schedule in the record, Decide counts from the present.
	r.Paused, r.Schedule, r.Next, r.Notice, r.ClockError = paused, "", nil, nil, ""
	if r.GetQueued().GetDue() != nil {
		r.Queued = nil
	}
}

// Restore adapts the records of a swarm that is restored from a backup. The original swarm may have run the jobs since,
// so no run is continued or made up.
func Restore(tx *store.Tx, random io.Reader, now time.Time) error {
	for _, service := range slices.Collect(tx.Snapshot().Services()) {
		r := Find(tx.Snapshot(), service.GetId())
		if r == nil {
			continue
		}
		r.Mark, r.Queued, r.Spec = timestamppb.New(now), nil, nil
		if run := Newest(r, Running); run != nil {
			run.State, run.Reason = Stopped, "the swarm was restored from a backup"
		}
		if err := Put(tx, random, service.GetId(), r); err != nil {
			return err
		}
	}
	return nil
}
