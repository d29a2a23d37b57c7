package certificates

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
)

// jobTimeout bounds one run of the job for DNS-01, including the pull of its image.
const jobTimeout = 5 * time.Minute

// jobName returns the name of the job's copy for this host. It has the job's prefix, so the rules of its stack apply.
func (h *host) jobName(action string) string {
	return fmt.Sprintf("%.44s-%s-%.5x", h.settings.GetDnsJob(), action, sha256.Sum256([]byte(h.claim.Host)))
}

func serviceNamed(s *store.Snapshot, name string) *api.Service {
	return s.Service(s.IDByName(model.Services, name))
}

// runJob runs a copy of the administrator's service once, so that hosts need not wait for each other. A copy that fails
// is kept for its logs until the next attempt.
func (h *host) runJob(ctx context.Context, action string, txt *skepv1.HostCertificate_TXT) error {
	cfg, name := h.controller.cfg, h.jobName(action)
	template := serviceNamed(cfg.State.View(), h.settings.GetDnsJob())
	if template.GetSpec().GetTask().GetContainer() == nil {
		return fmt.Errorf("service %s does not exist: create it, or change --dns-job", h.settings.GetDnsJob())
	}
	h.removeJob(ctx, action)
	created, err := cfg.Services.CreateService(ctx, &api.CreateServiceRequest{Spec: jobSpec(template.GetSpec(), name, action, txt)})
	if err != nil {
		return fmt.Errorf("create job %s: %s", name, status.Convert(err).Message())
	}
	wait, cancel := context.WithTimeout(ctx, jobTimeout)
	defer cancel()
	for cursor := cfg.State.Follow(); ; {
		progress := "it has no task"
		for t := range cursor.Snapshot().TasksByService(created.GetService().GetId()) {
			state := t.GetStatus().GetState()
			// The task's error quotes its output, which the owner of the host may not read.
			progress = "its task is in the state " + strings.ToLower(state.String())
			if state == api.TaskState_COMPLETE {
				h.removeJob(ctx, action)
				return nil
			}
			if state > api.TaskState_RUNNING && !workload.StartIsRetried(t) {
				return fmt.Errorf("job %s failed: an admin can run `skep explain %[1]s` and `skep logs %[1]s`", name)
			}
		}
		if _, _, err := cursor.Next(wait); err != nil {
			h.removeJob(ctx, action) // it must not publish the record after the cleanup
			return fmt.Errorf("job %s did not finish within %s: %s", h.settings.GetDnsJob(), jobTimeout, progress)
		}
	}
}

// jobSpec returns the spec of a job that runs the task of a service once, with the record in its environment.
func jobSpec(template *api.ServiceSpec, name, action string, txt *skepv1.HostCertificate_TXT) *api.ServiceSpec {
	spec := proto.CloneOf(template)
	spec.Annotations.Name = name
	maps.DeleteFunc(spec.GetAnnotations().GetLabels(), func(key, _ string) bool { return strings.HasPrefix(key, routes.Label) })
	spec.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: &api.ReplicatedJob{MaxConcurrent: 1, TotalCompletions: 1}}
	spec.Endpoint, spec.Update, spec.Rollback = nil, nil, nil
	spec.Task.Restart = &api.RestartPolicy{Condition: api.RestartPolicy_NONE}
	container := spec.GetTask().GetContainer()
	container.Env = append(slices.DeleteFunc(container.GetEnv(), func(v string) bool { return strings.HasPrefix(v, "SKEP_DNS_") }),
		"SKEP_DNS_ACTION="+action, "SKEP_DNS_RECORD="+txt.GetName(), "SKEP_DNS_VALUE="+txt.GetValue())
	return spec
}

// removeJobs removes the copies that failed attempts have left.
func (h *host) removeJobs(ctx context.Context) {
	if h.settings.GetDnsJob() != "" {
		h.removeJob(ctx, present)
		h.removeJob(ctx, cleanup)
	}
}

func (h *host) removeJob(ctx context.Context, action string) {
	job := serviceNamed(h.controller.cfg.State.View(), h.jobName(action))
	if job == nil || ctx.Err() != nil {
		return
	}
	if _, err := h.controller.cfg.Services.RemoveService(ctx, &api.RemoveServiceRequest{ServiceId: job.GetId()}); err != nil {
		h.log.Warn("job for DNS-01 not removed", slog.String("service_id", job.GetId()), slog.Any("error", err))
	}
}
