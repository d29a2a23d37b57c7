package ui

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"strconv"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/rollback"
)

// The checkboxes of a rollback.
const secretsField, jobsField = "secrets", "jobs"

// rollbackOptions adds the checkboxes of a rollback to its plan, and returns their values.
func (p *plan) rollbackOptions(form url.Values, isStack bool) *skepv1.RollbackOptions {
	secrets := field{
		Name: secretsField, Label: "Also restore the values of secrets (--secrets)", Type: "checkbox", Value: form.Get(secretsField),
	}
	jobs := field{Name: jobsField, Label: "Also run the earlier jobs and migrations (--jobs)", Type: "checkbox", Value: form.Get(jobsField)}
	if p.Fields = []field{secrets}; isStack {
		p.Fields = append(p.Fields, jobs)
	}
	return &skepv1.RollbackOptions{Secrets: secrets.checked(), Jobs: isStack && jobs.checked()}
}

// nameTarget says where a rollback leads.
func (p *plan) nameTarget(name string, number uint64, options *skepv1.RollbackOptions, details *skepv1.RollbackDetails) {
	if p.Command = (rollback.Advice{Name: name, Revision: number, Secrets: options.GetSecrets()}).Command(); options.GetJobs() {
		p.Command += " --jobs"
	}
	if details.GetMessage() != "" {
		p.Notes = []cell{{text("That revision is "), strong(details.GetMessage())}}
	}
	if lines := runbookLines(details.GetRunbook()); len(lines) > 0 {
		p.Notes = append(append(p.Notes, cell{strong("A rollback restores no data.")}), lines...)
	}
}

// planBack returns a service to one of its revisions.
func planBack(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	s, p, err := c.serviceOf(ctx, form, "Roll back")
	if err != nil {
		return nil, err
	}
	req := &skepv1.ReturnToRequest{ServiceId: s.ID, DryRun: true, Options: p.rollbackOptions(form, false)}
	if req.Number, err = revisionOf(form); err != nil {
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
	return p, nil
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
	if form.Set("revision", strconv.FormatUint(advice.Revision, 10)); advice.Secrets {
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
	return p, nil
}
