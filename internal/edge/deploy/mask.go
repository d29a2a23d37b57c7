package deploy

import (
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/warning"
)

// This file keeps the values of stored variables out of what a deployment prints. The caller masks the errors.

// maskPlan masks the messages of a plan. The changes of an unattended one are masked too, because viewers see them. No
// change shows the value of a secret, which the leader may not know yet.
func (p *Deployment) maskPlan(plan *skepv1.StackPlan) {
	mask := p.stack.Mask.Text
	var secrets []string
	for _, secret := range p.stack.Secrets {
		secrets = append(secrets, secretspec.Texts(secret.Spec.Data)...)
	}
	for _, c := range plan.GetConsents() {
		c.Text = mask(c.GetText())
	}
	for _, step := range plan.GetSteps() {
		step.Refusal, step.Note = mask(step.GetRefusal()), mask(step.GetNote())
		warnings := warning.OfStep(step)
		for i := range warnings {
			warnings[i].Text = mask(warnings[i].Text)
		}
		step.Warnings, step.WarningDetails = nil, nil
		warning.AddToStep(step, warnings)
		for _, change := range step.GetChanges() {
			change.From = specdiff.WithoutSecrets(change.GetWhat(), change.GetFrom(), secrets)
			change.To = specdiff.WithoutSecrets(change.GetWhat(), change.GetTo(), secrets)
			if p.o.Unattended {
				change.From, change.To = mask(change.GetFrom()), mask(change.GetTo())
			}
		}
	}
}

// newProgress is Options.NewProgress with masked lines.
func (p *Deployment) newProgress() Progress {
	show := p.o.NewProgress()
	return func(lines []string) {
		masked := make([]string, len(lines))
		for i, line := range lines {
			masked[i] = p.stack.Mask.Text(line)
		}
		show(masked)
	}
}
