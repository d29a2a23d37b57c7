package ui

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"strconv"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// planBack returns a service to one of its revisions.
func planBack(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	s, p, err := c.serviceOf(ctx, form, "Roll back")
	if err != nil {
		return nil, err
	}
	number, err := revisionOf(form)
	if err != nil {
		return p, err
	}
	answer, err := c.skep.RollBackService(ctx, &skepv1.ReturnToRequest{ServiceId: s.ID, Number: number, DryRun: true})
	if err != nil {
		return p, err
	}
	p.Title = fmt.Sprintf("Roll back to revision %d of %s", answer.GetNumber(), s.Spec.Name)
	p.Command = fmt.Sprintf("skep rollback %s %d", s.Spec.Name, answer.GetNumber())
	p.show(answer.GetPlan(), func(ctx context.Context) (string, error) {
		_, err := c.skep.RollBackService(ctx, &skepv1.ReturnToRequest{ServiceId: s.ID, Number: number, ServiceVersion: s.Version.Index})
		return "", err
	})
	return p, nil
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
	number, err := revisionOf(form)
	if err != nil {
		return p, err
	}
	answer, err := c.skep.RollBackStack(ctx, &skepv1.ReturnStackToRequest{Stack: stack, Number: number, DryRun: true})
	if err != nil {
		return p, err
	}
	p.Title = fmt.Sprintf("Roll back to revision %d of stack %s", answer.GetNumber(), stack)
	p.Command = fmt.Sprintf("skep rollback %s %d", stack, answer.GetNumber())
	p.show(answer.GetPlan(), func(ctx context.Context) (string, error) {
		_, err := c.skep.RollBackStack(ctx, &skepv1.ReturnStackToRequest{Stack: stack, Number: number, PlanId: answer.GetPlan().GetId()})
		return "", err
	})
	return p, nil
}
