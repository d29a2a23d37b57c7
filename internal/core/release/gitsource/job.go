package gitsource

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/apigrant"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/store"
)

// The programs in the job's container, which its node provides, and the directory that it can write to.
const (
	JobProgram    = "/bin/skep-git"
	ClientProgram = "/bin/skep"
	WorkDir       = "/tmp"
)

// The limits of a repository. The compressed commit and its files may each have MaxBytes.
const (
	MaxBytes = 200 << 20
	MaxFiles = 100_000
)

// JobName returns the name of the service that follows the branch of a stack.
func JobName(stack string) string { return model.GitJobPrefix + stack }

// IsJobName reports whether a name of a service is reserved for jobs.
func IsJobName(name string) bool { return strings.HasPrefix(strings.ToLower(name), model.GitJobPrefix) }

// JobSpec returns the job of a stack. It has no credentials, and gets them with its order.
func JobSpec(stack string) *api.ServiceSpec {
	return &api.ServiceSpec{
		Annotations: &api.Annotations{
			Name: JobName(stack), Labels: map[string]string{apigrant.Label: apigrant.Operator.String(), apigrant.StacksLabel: stack},
		},
		Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}},
		Task: &api.TaskSpec{
			Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{
				Image: model.GitImage, Command: []string{JobProgram}, Args: []string{"follow", stack}, User: "65534:65534",
				ReadOnly: true, CapabilityDrop: []string{"ALL"}, Privileges: &api.Privileges{NoNewPrivileges: true}, PidsLimit: 256,
				Mounts: []*api.Mount{{
					Type: api.Mount_TMPFS, Target: WorkDir, TmpfsOptions: &api.Mount_TmpfsOptions{SizeBytes: 4 * MaxBytes},
				}},
			}},
			Resources: &api.ResourceRequirements{Limits: &api.Resources{MemoryBytes: 1 << 30, NanoCpus: 1e9}},
			Restart:   &api.RestartPolicy{Condition: api.RestartPolicy_ANY, Delay: durationpb.New(5 * time.Second)},
		},
	}
}

// OfJob returns the record of a stack if a task belongs to its job and runs the job's program, and otherwise a Denied
// error.
func OfJob(s *store.Snapshot, stack, taskID string) (*skepv1.GitRecord, error) {
	r, t := Records().Get(s.Whole(), stack), s.Whole().Task(taskID)
	if r == nil || t == nil || t.GetServiceId() != r.GetServiceId() || t.GetDesiredState() > api.TaskState_RUNNING {
		return nil, model.Errorf(model.Denied, "permission denied: only the running task of service %s may call this: see `skep git ls`",
			JobName(stack))
	}
	job := s.Whole().Service(r.GetServiceId()).GetSpec() // its labels also apply to the tasks of earlier revisions
	ofTask := ChangedProgram(stack, t.GetServiceAnnotations(), t.GetSpec())
	if changed := cmp.Or(ofTask, ChangedProgram(stack, job.GetAnnotations(), job.GetTask())); changed != "" {
		return nil, model.Errorf(model.Denied, "permission denied: stack %s: %s", stack, changedJobError(stack, changed))
	}
	return r, nil
}

// Order returns what a task of a stack's job works from.
func Order(s *store.Snapshot, stack, taskID string) (*skepv1.GitOrder, error) {
	r, err := OfJob(s, stack, taskID)
	if err != nil {
		return nil, err
	}
	s = s.Whole()
	order := &skepv1.GitOrder{
		Record: r, Variables: variables.Version(s, stack), Version: OrderVersion(r),
		NodeVersion: s.Node(s.Task(taskID).GetNodeId()).GetDescription().GetEngine().GetLabels()[model.GitLabel],
		Level:       uint32(s.Level()), // the job of a worker of 1.2.0 checks it
		RunningJob:  deployments.RunningJob(s, stack),
	}
	completeApply(s, order)
	return order, nil
}

// OrderVersion returns a text that changes with every request to the job of a record.
func OrderVersion(r *skepv1.GitRecord) string {
	return fmt.Sprint(r.GetSync(), r.GetPaused(), r.GetPlanRequest(), r.GetWakes())
}

// Requested reports whether a user waits for a check. A request to apply the variables is none, and follows none.
func Requested(r *skepv1.GitRecord) bool {
	return r.GetSync() > max(r.GetStatus().GetSynced(), r.GetApplySync())
}

// PlanRequested reports whether a user waits for a plan.
func PlanRequested(r *skepv1.GitRecord) bool {
	return r.GetPlanRequest() > r.GetStatus().GetPlan().GetRequest()
}

// Repeats reports whether the content of the last attempt is deployed again, a time after that attempt.
func Repeats(o *skepv1.GitOrder, waited time.Duration) bool {
	r := o.GetRecord()
	status := r.GetStatus()
	switch {
	case status.GetState() == skepv1.GitStatus_DEPLOYING: // the job ended during the attempt, possibly because of it
		return waited >= backoff(max(status.GetAttempts(), 1)-1)
	case r.GetForcedSync() > status.GetSynced(), r.GetGeneration() != status.GetGeneration():
		return true
	case Requested(r):
		return status.GetState() != skepv1.GitStatus_DEPLOYED || o.GetVariables() != status.GetVariables()
	case status.GetState() == skepv1.GitStatus_HELD:
		return MayHideData(r, status)
	case status.GetState() == skepv1.GitStatus_WAITING:
		return waited >= WaitingDelay(status)
	}
	return status.GetState() == skepv1.GitStatus_RETRYING && waited >= backoff(status.GetAttempts())
}

const (
	// WaitingGrace is how long a commit may wait before that is a problem. CI often pushes an image after its commit.
	WaitingGrace = 10 * time.Minute
	// firstDelay is the shortest wait between two attempts.
	firstDelay = 15 * time.Second
)

// WaitingDelay returns the time until a commit that waits is tried again. It grows only after WaitingGrace.
func WaitingDelay(status *skepv1.GitStatus) time.Duration {
	const quickAttempts = uint32(WaitingGrace / firstDelay)
	if status.GetAttempts() <= quickAttempts {
		return firstDelay
	}
	return min(backoff(status.GetAttempts()-quickAttempts), WaitingGrace)
}

// backoff returns the wait after some attempts without a verdict.
func backoff(attempts uint32) time.Duration {
	if attempts == 0 {
		return 0
	}
	return min(firstDelay<<min(attempts-1, 10), time.Hour)
}
