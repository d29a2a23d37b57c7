package deploy

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// submitTimeout bounds the request that starts a deployment.
const submitTimeout = time.Minute

// LeaderDeploys reports whether the leader can run the deployment, and report its progress.
func (p *Deployment) LeaderDeploys() bool {
	data, _ := json.Marshal(p.submission("")) // its specs came from JSON
	// The IDs of secrets and the digests of images are yet to be added.
	return p.leaderDeploys && len(p.stack.Services) > 0 && len(data) <= deployments.MaxBytes/2
}

// Submit is like Apply, but leaves the services to the leader, which calls Resume.
func (p *Deployment) Submit(ctx context.Context, planID string) (*skepv1.StartDeploymentResponse, error) {
	if err := p.objects(ctx); err != nil {
		return nil, err
	}
	// Only the response tells an interrupted client which deployment to cancel.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), submitTimeout)
	defer cancel()
	req := p.submission(planID)
	if p.o.SummaryID != nil {
		req.SummaryID = p.o.SummaryID()
	}
	started, err := p.skep.StartDeployment(ctx, p.stack.Name, req)
	if err != nil {
		return nil, p.afterNewSecrets(fmt.Errorf("start the deployment: %w", err))
	}
	if job := started.GetRunningJob(); job != "" {
		return nil, postponedError{deployments.JobRunning, fmt.Errorf("service %s is running, and a deployment could interrupt it", job)}
	}
	p.warn(warning.Image, started.GetWarnings()...)
	return started, nil
}

func (p *Deployment) submission(planID string) skepclient.DeploymentRequest {
	req := skepclient.DeploymentRequest{Prune: p.o.Prune, Keep: p.stack.Inactive, Overwrite: planID == "", Timeout: max(0, p.o.Timeout)}
	req.ProtectJobs, req.SkipBackup, req.Message = p.isCautious(), p.o.SkipBackup, p.o.Message
	for _, s := range p.stack.Services {
		ready := p.ready[s.Key]
		req.Services = append(req.Services, skepclient.DeploymentService{
			Key: s.Key, Spec: p.specOf(s), After: s.After, AfterEnd: s.AfterEnd, Optional: s.Optional,
			Replaces: ready.replaces, Unchanged: ready.unchanged, Unresolved: ready.unresolved, RegistryAuth: ready.auth, Reason: ready.reason,
		})
	}
	return req
}

// Resume deploys the services of a submitted deployment that its record does not mark as deployed.
func Resume(ctx context.Context, docker *client.Client, skep *skepclient.Client, record *skepv1.Deployment, o Options) error {
	options := record.GetOptions()
	o.Prune, o.Timeout = options.GetPrune(), options.GetTimeout().AsDuration()
	p := New(docker, skep, &compose.Stack{Name: record.GetStack(), Inactive: options.GetKeep()}, o)
	if p.ready = map[string]*readyService{}; !options.GetOverwrite() {
		p.planned = record.GetId()
	}
	for _, stored := range record.GetServices() {
		var s skepclient.DeploymentService
		if err := json.Unmarshal(stored.GetDefinition(), &s); err != nil {
			return fmt.Errorf("read service %s: %w", stored.GetName(), err)
		}
		p.stack.Services = append(p.stack.Services,
			compose.Service{Key: s.Key, Spec: s.Spec, After: s.After, AfterEnd: s.AfterEnd, Optional: s.Optional})
		p.ready[s.Key] = &readyService{
			spec: s.Spec, auth: s.RegistryAuth, replaces: s.Replaces, unchanged: s.Unchanged, unresolved: s.Unresolved, reason: s.Reason,
		}
		if ready := p.ready[s.Key]; slices.Contains(o.Reruns, s.Spec.Name) {
			ready.unchanged, ready.restarts, ready.reason = false, true, cmp.Or(s.Reason, "runs again: the data may be from before its last run")
		}
	}
	p.adopt(record)
	return p.drive(ctx)
}

// digestOf identifies the content of a spec.
func digestOf(spec swarm.ServiceSpec) string {
	data, _ := json.Marshal(spec) // it was decoded from JSON
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}
