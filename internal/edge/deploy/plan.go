package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// Check fails if the swarm rejects a step of the plan, or if wantID is neither empty nor the plan's id. Otherwise it
// reports the plan's warnings, and fails with ErrNeedsConsent if the user does not accept those that need consent.
func (p *Deployment) Check(plan *skepv1.StackPlan, wantID string) error {
	if err := Rejection("deployment", plan); err != nil {
		return err
	}
	if wantID != "" && wantID != plan.GetId() {
		return fmt.Errorf("plan %s is out of date: the files, an image or the swarm changed. Nothing was deployed; "+
			"`skep deploy --plan` shows the current plan", wantID)
	}
	for _, step := range plan.GetSteps() {
		if step.GetNote() != "" {
			p.warn(warning.Note, fmt.Sprintf("note: %s %s: %s", step.GetKind(), step.GetName(), step.GetNote()))
		}
		for _, text := range planfmt.Unplaced(step) {
			p.warn(warning.Placement, fmt.Sprintf("note: %s %s: %s", step.GetKind(), step.GetName(), text))
		}
		if p.o.Unattended && step.GetAction() == specdiff.PlanLeave && step.GetNote() == "" {
			p.warn(warning.ServiceLeft, fmt.Sprintf("note: service %s is not in the files, and keeps running: "+
				"run `skep rm --service %[1]s`, or repeat your `skep git add` command with --prune", step.GetName()))
		}
		p.warnOf(warning.OfStep(step)...)
	}
	return p.checkConsent()
}

// Plan asks the swarm what the deployment would change. The leader skips the services that the plan finds unchanged.
func (p *Deployment) Plan(ctx context.Context) (*skepv1.StackPlan, error) {
	plan, err := p.skep.Plan(ctx, p.request())
	if err != nil {
		return nil, fmt.Errorf("plan the deployment: %w", err)
	}
	if err := p.checkExternalNetworks(ctx, plan); err != nil {
		return nil, err
	}
	plan.Steps = slices.DeleteFunc(plan.Steps, func(step *skepv1.PlannedStep) bool {
		isOfStep := func(s compose.Service) bool { return s.Spec.Name == step.GetName() }
		return step.GetAction() == specdiff.PlanLeave && slices.ContainsFunc(p.leftOut, isOfStep)
	})
	services := map[string]*skepv1.PlannedStep{}
	p.kept = map[objectKey]bool{}
	for _, step := range plan.GetSteps() {
		p.dropJudgedWarnings(step)
		p.allowMovedLatest(step)
		p.dropCopyHold(step)
		key := objectKey{step.GetKind(), step.GetName()}
		if step.GetAction() == specdiff.PlanKeep {
			_, p.kept[key] = p.lookups.Load(key)
		} else {
			delete(p.unchangedFiles, key)
		}
		if step.GetKind() == "service" {
			services[step.GetName()] = step
		}
	}
	for _, s := range p.ready {
		step, isBuilt := services[s.spec.Name], slices.Contains(p.built, tagOf(s.spec.TaskTemplate.ContainerSpec.Image))
		if s.before != nil {
			s.unchanged, s.reason = step.GetUnchanged(), p.stack.Mask.Text(restartReason(step, isBuilt))
			s.askedPaths = askedPaths(step)
		}
	}
	plan.Consents = slices.DeleteFunc(plan.Consents, func(c *skepv1.RequiredConsent) bool { return slices.Contains(p.muted, c.GetText()) })
	p.maskPlan(plan)
	return plan, nil
}

// Rejection returns an error that lists the steps that the swarm rejects, or nil. what names the operation.
func Rejection(what string, plan *skepv1.StackPlan) error {
	var list []string
	var first string
	for _, s := range plan.GetSteps() {
		if s.GetAction() != specdiff.PlanRefuse {
			continue
		}
		first = cmp.Or(first, s.GetName())
		text := s.GetRefusal()
		if part := s.GetKind() + " " + s.GetName(); !strings.HasPrefix(text, part) { // many refusals name it themselves
			text = part + ": " + text
		}
		if strings.HasSuffix(text, "is not a valid repository/tag") {
			text += ": write NAME or NAME:TAG in lower case, and set the variables in it"
		}
		list = append(list, explainImmutable(text, s.GetKind(), s.GetName()))
	}
	if len(list) == 0 {
		return nil
	}
	for _, g := range grants.Missing(plan.GetSteps()) {
		if command := grants.Command(g); !strings.Contains(strings.Join(list, "\n"), command) {
			list = append(list, "an admin must also run `"+command+"`")
		}
	}
	err := errors.New("the swarm refuses the " + what + ", and nothing was changed\n" + strings.Join(list, "\n"))
	return WithCode(err, deployments.CodePlanRefused, first)
}

func (p *Deployment) request() skepclient.PlanRequest {
	r := skepclient.PlanRequest{Stack: p.stack.Name, Prune: p.o.Prune, Inactive: p.stack.Inactive}
	for _, n := range p.stack.Networks {
		if !n.External {
			r.Networks = append(r.Networks, n.Spec)
		}
	}
	for _, s := range p.stack.Secrets {
		if !s.External {
			r.Secrets = append(r.Secrets, s.Spec)
		}
	}
	for _, c := range p.stack.Configs {
		if !c.External {
			r.Configs = append(r.Configs, c.Spec)
		}
	}
	for _, s := range p.stack.Services {
		if ready := p.ready[s.Key]; ready != nil {
			s.Spec = ready.spec
		}
		r.Services = append(r.Services, s.Spec)
	}
	return r
}

// externals fails if the swarm lacks a secret or config that the files declare as external. Plan checks the networks.
func (p *Deployment) externals(ctx context.Context) error {
	for _, s := range p.stack.Secrets {
		if !s.External {
			continue
		}
		if _, err := p.existingSecret(ctx, s.Spec.Name); errdefs.IsNotFound(err) {
			return missingSecret(s)
		}
		if s.Absent != "" {
			p.warn(warning.Note, fmt.Sprintf("note: secret %s keeps the value that the swarm has (%s)", s.Spec.Name, s.Absent))
		}
	}
	for _, c := range p.stack.Configs {
		if !c.External {
			continue
		}
		if _, err := p.configID(ctx, c.Spec.Name); errdefs.IsNotFound(err) {
			return missing("config", c.Spec.Name)
		}
	}
	return nil
}
