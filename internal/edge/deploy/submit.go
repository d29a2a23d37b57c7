package deploy

import (
	"context"
	"fmt"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/warning"
)

// submitTimeout bounds the request that starts a deployment.
const submitTimeout = time.Minute

// Submit creates the networks, secrets, configs and volumes of the stack, and passes its services to the leader. planID is
// the ID of the plan that the user approved, or empty. With one, the deployment fails if another client changes a service.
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
		return nil, p.afterNewSecrets(ctx, fmt.Errorf("start the deployment: %w", err))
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
	req.GivenVariables = map[string][]string{}
	for _, s := range p.stack.Services {
		ready := p.ready[s.Key]
		if !p.o.KeepImages { // otherwise the files were generated, with values in place of the variables
			req.GivenVariables[s.Spec.Name] = s.Given
		}
		req.Services = append(req.Services, skepclient.DeploymentService{
			Key: s.Key, Spec: p.specOf(s), After: s.After, AfterEnd: s.AfterEnd, Optional: s.Optional,
			Replaces: ready.replaces, Unchanged: ready.unchanged, Unresolved: ready.unresolved, RegistryAuth: ready.auth, Reason: ready.reason,
		})
	}
	return req
}
