package ui

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/rollback"
)

// The checkboxes of a rollback.
const secretsField, jobsField = "secrets", "jobs"

// keepReplicasField is set in the form of a rollback whose revision the user has not chosen.
const keepReplicasField = "keepreplicas"

// rollbackOptions adds the checkboxes of a rollback to its plan, and returns their values.
func (p *plan) rollbackOptions(form url.Values, isStack bool) *skepv1.RollbackOptions {
	secrets := field{
		Name: secretsField, Label: "Also restore the values of secrets (--secrets)", Type: "checkbox", Value: form.Get(secretsField),
	}
	jobs := field{Name: jobsField, Label: "Also run the earlier jobs and migrations (--jobs)", Type: "checkbox", Value: form.Get(jobsField)}
	p.Fields = []field{secrets}
	if isStack {
		p.Fields = append(p.Fields, jobs)
	}
	isWithoutRevision := cmp.Or(form.Get("revision"), "0") == "0"
	return &skepv1.RollbackOptions{
		Secrets: secrets.checked(), Jobs: isStack && jobs.checked(), Accept: form.Get(acceptField) != "",
		KeepReplicas: isWithoutRevision || form.Get(keepReplicasField) != "",
	}
}

// nameTarget says where a rollback leads.
func (p *plan) nameTarget(name string, number uint64, options *skepv1.RollbackOptions, details *skepv1.RollbackDetails) {
	p.Command = (rollback.Advice{Name: name, Revision: number, Secrets: options.GetSecrets()}).Command()
	if options.GetJobs() {
		p.Command += " --jobs"
	}
	if details.GetMessage() != "" {
		p.Notes = []cell{{text("That revision is "), strong(details.GetMessage())}}
	}
	for _, kept := range details.GetKept() {
		p.Notes = append(p.Notes, prose(capitalized(deployments.KeptText(kept))+"."))
	}
	if lines := runbookLines(details.GetRunbook()); len(lines) > 0 {
		p.Notes = append(append(p.Notes, cell{strong("A rollback restores no data.")}), lines...)
	}
}

// offerAccept adds the checkbox that also returns what a rollback keeps without the user's consent, if there is any.
func (p *plan) offerAccept(form url.Values, answer *skepv1.StackPlan) {
	accept := field{
		Name: acceptField, Label: "Also roll back what protects or holds data (--accept)", Type: "checkbox", Value: form.Get(acceptField),
	}
	if len(answer.GetConsents()) > 0 || accept.checked() {
		p.Choices = append(p.Choices, accept)
	}
	if accept.checked() {
		p.Command += " --accept"
		p.Warning = strings.TrimSpace(p.Warning + " This may let more clients in, end backups or hide data.")
	}
}

// checkCommand removes the equivalent command of a rollback that keeps a number of tasks, because a command that names
// the revision would not. Either stack or serviceID is "".
func (c *caller) checkCommand(ctx context.Context, p *plan, stack, serviceID string, number uint64, options *skepv1.RollbackOptions) error {
	if !options.GetKeepReplicas() {
		return nil
	}
	s, err := c.snapshot(ctx)
	if err != nil {
		return err
	}
	replicas := func(keeps bool) (list []uint32) {
		req := rollback.Request{Stack: stack, Service: s.Service(serviceID), Revision: number, KeepsReplicas: keeps}
		if planned, err := rollback.For(s, req); err == nil { // the leader has just planned it
			for _, step := range planned.Steps {
				list = append(list, model.Replicas(step.Spec))
			}
		}
		return list
	}
	if !slices.Equal(replicas(true), replicas(false)) {
		p.Command += " --keep-replicas"
		p.Notes = append(p.Notes, cell{text("Services that were scaled keep their number of tasks.")})
	}
	return nil
}

// planBack returns a service to one of its revisions.
func planBack(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	s, p, err := c.serviceOf(ctx, form, "Roll back")
	if err != nil {
		return nil, err
	}
	req := &skepv1.ReturnToRequest{ServiceId: s.ID, DryRun: true, Options: p.rollbackOptions(form, false)}
	req.Number, err = revisionOf(form)
	if err != nil {
		return p, err
	}
	answer, err := c.skep.RollBackService(ctx, req)
	if err != nil {
		return p, err
	}
	p.Title = fmt.Sprintf("Roll back to revision %d of %s", answer.GetNumber(), s.Spec.Name)
	p.nameTarget(s.Spec.Name, answer.GetNumber(), req.GetOptions(), answer.GetDetails())
	p.show(answer.GetPlan(), func(ctx context.Context) (string, error) {
		req.DryRun, req.ServiceVersion = false, s.Version.Index
		_, err := c.skep.RollBackService(ctx, req)
		return "", err
	})
	p.offerAccept(form, answer.GetPlan())
	return p, c.checkCommand(ctx, p, "", s.ID, answer.GetNumber(), req.GetOptions())
}

// planUndo rolls the update of a service back, to the revision that status advises.
func planUndo(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	s, err := c.snapshot(ctx)
	if err != nil {
		return nil, err
	}
	req := rollback.Request{Service: s.Service(s.IDByName(model.Services, form.Get("service")))}
	if req.Service == nil || form.Get("revision") != "" {
		return planBack(ctx, c, form)
	}
	advice := rollback.Advise(s, req)
	if fallback, err := rollback.For(s, req); advice.Revision == 0 && err == nil && fallback.IsInadvisable {
		return nil, model.Errorf(model.Precondition, "no earlier revision of %s is known to be safe: deploy a fix, or choose one under Revisions",
			model.NameOf(req.Service))
	}
	form.Set("revision", strconv.FormatUint(advice.Revision, 10))
	form.Set(keepReplicasField, "on")
	if advice.Secrets {
		form.Set(secretsField, "on")
	}
	return planBack(ctx, c, form)
}

// revisionOf returns the revision that a form names, or 0 for the last one that ran.
func revisionOf(form url.Values) (uint64, error) {
	number, err := strconv.ParseUint(cmp.Or(form.Get("revision"), "0"), 10, 64)
	if err != nil {
		return 0, model.Invalidf("revision must be a number, not %q", form.Get("revision"))
	}
	return number, nil
}

// planStackBack returns a stack to one of its revisions.
func planStackBack(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	stack := form.Get("stack")
	p := &plan{Title: "Roll back " + stack, Back: "stack?name=" + url.QueryEscape(stack)}
	options := p.rollbackOptions(form, true)
	number, err := revisionOf(form)
	if err != nil {
		return p, err
	}
	req := &skepv1.ReturnStackToRequest{Stack: stack, Number: number, DryRun: true, Options: options}
	answer, err := c.skep.RollBackStack(ctx, req)
	if err != nil {
		return p, err
	}
	p.Title = fmt.Sprintf("Roll back to revision %d of stack %s", answer.GetNumber(), stack)
	p.nameTarget(stack, answer.GetNumber(), options, answer.GetDetails())
	p.show(answer.GetPlan(), func(ctx context.Context) (string, error) {
		req.DryRun, req.PlanId = false, answer.GetPlan().GetId()
		_, err := c.skep.RollBackStack(ctx, req)
		return "", err
	})
	p.offerAccept(form, answer.GetPlan())
	return p, c.checkCommand(ctx, p, stack, "", answer.GetNumber(), options)
}
