package deploy

import (
	"context"
	"fmt"
	"strings"

	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/warning"
)

// noteRestarts names the new services without a restart policy, in files that give most services one. These are often
// setup steps, which Compose runs once.
func (p *Deployment) noteRestarts() {
	var keys []string
	withPolicy := 0
	for _, s := range p.stack.Services {
		if s.Spec.TaskTemplate.RestartPolicy != nil {
			withPolicy++
		} else if !s.IsJob() && p.ready[s.Key].before == nil {
			keys = append(keys, "services."+s.Key)
		}
	}
	if len(keys) > 0 && 2*withPolicy > len(p.stack.Services) {
		p.warn(warning.Note, fmt.Sprintf("note: %s: a service without `restart` is restarted whenever it exits: "+
			"if it should run only once, add `restart: \"no\"`",
			strings.Join(keys, ", ")))
	}
}

// exemptServers takes the guess back that a service is a migration, if it runs already without counting as one.
func (p *Deployment) exemptServers(ctx context.Context) error {
	for i, s := range p.stack.Services {
		if !s.IsSetup {
			continue
		}
		if p.o.Adopt != nil && p.o.Adopt.Running[s.Key] {
			p.stack.Services[i].IsSetup = false
			continue
		}
		have, err := p.existingService(ctx, s.Spec.Name)
		if err != nil || have.Spec.Labels[workload.RunOnceLabel] != "" { // prepare reports the error
			continue
		}
		isActive, err := hasActiveTask(ctx, p.docker, have)
		if err != nil {
			return err
		}
		p.stack.Services[i].IsSetup = !isActive
	}
	return nil
}

// noteSetups names the services that count as migrations because of their shape, until they have its label.
func (p *Deployment) noteSetups() {
	for _, s := range p.stack.Services {
		_, isLabeled := p.ready[s.Key].spec.Labels[workload.RunOnceLabel]
		if s.IsSetup && !s.IsJob() && !isLabeled {
			p.warn(warning.Note, fmt.Sprintf("note: services.%s counts as a migration, so a deployment that starts it waits until it has exited: "+
				"if it is a server, remove `restart: \"no\"` or add the label %s=false", s.Key, workload.RunOnceLabel))
		}
	}
}
