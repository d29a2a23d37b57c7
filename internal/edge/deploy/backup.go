package deploy

import (
	"context"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backups"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file is the client's part of the label skep.backup.before-deploy. The leader makes the backups.

// checkNeedsNoBackup refuses a deployment that would need such a backup, and that this process runs itself.
func (p *Deployment) checkNeedsNoBackup(ctx context.Context) error {
	if p.o.SkipBackup {
		return nil
	}
	runsMigration := slices.ContainsFunc(p.stack.Services, func(s compose.Service) bool {
		spec := p.specOf(s)
		runsToCompletion := spec.Mode.ReplicatedJob != nil || spec.Mode.GlobalJob != nil || spec.Labels[workload.RunOnceLabel] == "true"
		return runsToCompletion && spec.Labels[workload.ScheduleLabel] == "" && !p.ready[s.Key].unchanged
	})
	var names []string
	for _, s := range p.stack.Services {
		ready := p.ready[s.Key]
		if ready.before != nil && backups.AsksBeforeDeploy(s.Spec.Labels) && (runsMigration || hasNewImage(ready.before.Spec, ready)) {
			names = append(names, s.Spec.Name)
		}
	}
	for i := 0; runsMigration && i < len(p.leftOut); i++ {
		if have, err := p.existingService(ctx, p.leftOut[i]); err == nil && backups.AsksBeforeDeploy(have.Spec.Labels) {
			names = append(names, p.leftOut[i])
		}
	}
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("service %s has the label %s, but the stack is too large for the leader, which makes that backup. "+
		"Nothing was deployed: run `skep volume backup %[1]s`, and deploy with --skip-backup", names[0], volumespec.BeforeDeployLabel)
}

func hasNewImage(before swarm.ServiceSpec, ready *readyService) bool {
	was := before.TaskTemplate.ContainerSpec
	return !ready.unchanged && was != nil && was.Image != ready.spec.TaskTemplate.ContainerSpec.Image
}

// Runbook returns the steps to the data from before a deployment that has failed. It is nil if there are none, or if the
// leader does not say.
func (p *Deployment) Runbook(ctx context.Context) *skepv1.Runbook {
	if !p.IsJudgedByLeader() {
		return nil
	}
	d, _ := summaryWait{from: p.newFeed(), stack: p.stack.Name, id: p.summaryID}.read(ctx) // the deployment's own error says more
	return d.GetRunbook()
}

// WithRunbook adds a runbook to the error of a deployment. Either may be nil.
func WithRunbook(err error, w *skepv1.Runbook) error {
	if err == nil || w == nil {
		return err
	}
	return fmt.Errorf("%w\n\n%s", err, deployments.RunbookText(w))
}
