package deploy

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// Submit is like Apply with an approved plan, but leaves the services to the leader, which calls Resume. It sends no
// registry credentials. It returns the index of the raft log at which the deployment was stored.
func (p *Deployment) Submit(ctx context.Context) (raftIndex uint64, err error) {
	if err := p.objects(ctx); err != nil {
		return 0, err
	}
	var req skepclient.DeploymentRequest
	for _, s := range p.stack.Services {
		ready := p.ready[s.Key]
		req.Services = append(req.Services, skepclient.DeploymentService{
			Key: s.Key, Spec: ready.spec, After: s.After, AfterEnd: s.AfterEnd, Optional: s.Optional,
			Replaces: ready.replaces, Unchanged: ready.unchanged, Unresolved: ready.unresolved,
		})
	}
	started, err := p.skep.StartDeployment(ctx, p.stack.Name, req)
	if err != nil {
		return 0, p.afterNewSecrets(fmt.Errorf("start the deployment: %w", err))
	}
	return started.GetRaftIndex(), nil
}

// Resume deploys the services of a submitted deployment that its record does not mark as deployed.
func Resume(ctx context.Context, docker *client.Client, skep *skepclient.Client, record *skepv1.Deployment, o Options) error {
	p := New(docker, skep, &compose.Stack{Name: record.GetStack()}, o)
	p.planned, p.ready = record.GetId(), map[string]*readyService{}
	for _, stored := range record.GetServices() {
		var s skepclient.DeploymentService
		if err := json.Unmarshal(stored.GetDefinition(), &s); err != nil {
			return fmt.Errorf("read service %s: %w", stored.GetName(), err)
		}
		p.stack.Services = append(p.stack.Services,
			compose.Service{Key: s.Key, Spec: s.Spec, After: s.After, AfterEnd: s.AfterEnd, Optional: s.Optional})
		p.ready[s.Key] = &readyService{
			spec: s.Spec, replaces: s.Replaces, unchanged: s.Unchanged, unresolved: s.Unresolved, skipped: stored.GetSkipped(),
		}
		p.ids[s.Key] = stored.GetServiceId()
	}
	return p.services(ctx)
}

// digestOf identifies the content of a spec.
func digestOf(spec swarm.ServiceSpec) string {
	data, _ := json.Marshal(spec) // it was decoded from JSON
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}
