package ui

import (
	"context"
	"fmt"
	"net/url"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// This file cancels a deployment, and stops its migration.

// stopField is the checkbox that also stops the migration.
const stopField = "stop"

// whyNotCancelable returns "" if the leader can stop a deployment, which may be nil.
func whyNotCancelable(s *store.Snapshot, d *skepv1.DeploymentSummary) string {
	switch run := deployments.Records().Get(s, d.GetStack()); {
	case !deployments.IsOpen(d):
		return "the deployment has already ended"
	case d.GetState() == deployments.Preparing:
		return "the deployment is still being built or planned, and cannot be canceled until that has ended. It has changed no service"
	case run.GetId() != d.GetDeploymentId() || run.GetEnded() != nil:
		return "the deployment has no steps left to cancel, and waits for its rollouts"
	}
	return ""
}

// cancelButtons returns the button that ends a running deployment, if any does.
func (v *view) cancelButtons(d *skepv1.DeploymentSummary) toolbar {
	stack := d.GetStack()
	if whyNotCancelable(v.s, d) == "" {
		b := v.button("canceldeployment", "stack", stack, "id", d.GetId(), stopField, "on")
		b.Button.ID = "do-canceldeployment-" + stack
		return toolbar{b}
	}
	if job := deployments.RunningJob(v.s, stack); job != "" && d.GetState() == deployments.Deploying {
		return toolbar{v.stopJobButton(stack, job)}
	}
	return nil
}

// cancelLines says why a running deployment cannot be canceled, if that is so.
func (v *view) cancelLines(d *skepv1.DeploymentSummary) []cell {
	if why := whyNotCancelable(v.s, d); why != "" {
		return []cell{{dim(capitalized(why) + ".")}}
	}
	return nil
}

func (v *view) stopJobButton(stack, job string) span {
	return v.button("stopjob", "stack", stack).as("Stop "+job, "")
}

// planCancelDeployment stops the deployment that the user has seen, and no later one.
func planCancelDeployment(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	stack := form.Get("stack")
	p := &plan{Title: "Cancel the deployment of " + stack, Back: deploymentAddress(stack, form.Get("id"))}
	p.Verb, p.Leave = "Cancel deployment", "Let it continue"
	s, err := c.snapshot(ctx)
	if err != nil {
		return p, err
	}
	d := deployments.SummaryOf(s, stack, form.Get("id"))
	if d == nil {
		return p, model.Errorf(model.NotFound, "stack %s has no such deployment", stack)
	}
	if why := whyNotCancelable(s, d); why != "" {
		return p, model.Errorf(model.Precondition, "%s", why)
	}
	p.Notes, p.Seen = []cell{{strong(deploymentTitle(d))}}, d.GetDeploymentId()
	p.Lines = []planfmt.Line{{Text: "deploy no further service", More: []string{"those that were deployed keep their new version"}}}
	if d.GetCommit() != nil && gitsource.Records().Get(s, stack) != nil {
		p.Lines = append(p.Lines, planfmt.Line{Text: "the commit is not tried again unless you ask for that"})
	}
	stopJob := func(context.Context) (string, error) { return "", nil }
	if job := deployments.RunningJob(s, stack); job != "" {
		stop := field{Name: stopField, Label: "Also stop " + job + ", which is running", Type: "checkbox", Value: form.Get(stopField)}
		p.Fields = []field{stop}
		if stop.checked() {
			stopJob = c.stopJob(s, p, job)
		} else {
			p.Lines = append(p.Lines, planfmt.Line{Text: job + " keeps running, and new commits wait for it"})
		}
	}
	p.Apply = func(ctx context.Context) (string, error) {
		ctx = context.WithoutCancel(ctx) // closing the page must not leave the job running
		if _, err := c.skep.CancelDeploymentByID(ctx, stack, d.GetDeploymentId()); err != nil {
			return "", err
		}
		return stopJob(ctx)
	}
	return p, nil
}

// planStopJob stops the running job or migration of a stack.
func planStopJob(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	stack := form.Get("stack")
	p := &plan{Title: "Stop the job of " + stack, Back: address("stack", "name", stack), Verb: "Stop"}
	s, err := c.snapshot(ctx)
	if err != nil {
		return p, err
	}
	job := deployments.RunningJob(s, stack)
	if job == "" {
		return p, model.Errorf(model.Precondition, "stack %s has no job or migration that is running", stack)
	}
	p.Title, p.Apply, p.Command = "Stop "+job, c.stopJob(s, p, job), "skep rm --service "+job
	return p, nil
}

// stopJob adds the end of a job to a plan, and returns the function that applies it. It removes the service, because
// deployments might skip a migration that has no replicas.
func (c *caller) stopJob(s *store.Snapshot, p *plan, job string) func(context.Context) (string, error) {
	service := s.Service(s.IDByName(model.Services, job))
	p.Seen += fmt.Sprint(" ", service.GetId(), " ", service.GetSpecVersion().GetIndex())
	p.Warning = "An interrupted migration may leave a part of its changes. Read the logs of " + job + " first: they go with its service. " +
		"Its query may continue in the database and hold locks: if requests hang, restart the database."
	p.Lines = append(p.Lines, planfmt.Line{Text: "remove service " + job, More: []string{"the next deployment creates and runs it again"}})
	return func(ctx context.Context) (string, error) {
		_, err := c.ServiceRemove(ctx, service.GetId(), client.ServiceRemoveOptions{})
		return "", err
	}
}
