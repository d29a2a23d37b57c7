package ui

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
	"github.com/skep-dev/skep/internal/core/task/jobs"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// serviceButtons returns the actions that do not depend on the state of an update.
func (v *view) serviceButtons(s *api.Service) toolbar {
	name := model.NameOf(s)
	var names []string
	switch {
	case workload.Scheduled(s.GetSpec()) && jobs.Find(v.s, s.GetId()).GetPaused():
		names = []string{"run", "resumeschedule", "image"}
	case workload.Scheduled(s.GetSpec()):
		names = []string{"run", "holdschedule", "image"}
	case s.GetSpec().GetGlobal() != nil || s.GetSpec().GetGlobalJob() != nil:
		names = []string{"image", "restart"}
	default:
		names = []string{"scale", "image", "restart"}
	}
	if !model.IsJob(s.GetSpec()) {
		names = append(names, "exec")
	}
	list := toolbar{linkButton("Logs", address("logs", "name", name))}
	for _, a := range append(names, "environment", "remove") {
		list = append(list, v.button(a, "service", name))
	}
	return list
}

// serviceOf returns the service that a form is about, and the beginning of a plan for it.
func (c *caller) serviceOf(ctx context.Context, form url.Values, title string) (swarm.Service, *plan, error) {
	found, err := c.ServiceInspect(ctx, form.Get("service"), client.ServiceInspectOptions{})
	if err != nil {
		return swarm.Service{}, nil, err
	}
	name := found.Service.Spec.Name
	return found.Service, &plan{Title: title + " " + name, Back: "service?name=" + url.QueryEscape(name)}, nil
}

// planUpdate completes the plan of an update by asking the swarm what the modified spec in s would change.
// acceptFlag is as the flag of askConsent.
func (c *caller) planUpdate(ctx context.Context, form url.Values, s swarm.Service, p *plan, acceptFlag string) (*plan, error) {
	answer, err := c.skep.Plan(ctx, skepclient.PlanRequest{Services: []swarm.ServiceSpec{s.Spec}})
	if err != nil {
		return p, err
	}
	p.show(answer, func(ctx context.Context) (string, error) {
		_, err := c.ServiceUpdate(ctx, s.ID, client.ServiceUpdateOptions{Version: s.Version, Spec: s.Spec})
		return "", err
	})
	p.askToAccept(form, answer, nil, acceptFlag)
	return p, nil
}

// show fills p from the swarm's plan. It sets p.Apply only if there are changes and none is refused.
func (p *plan) show(answer *skepv1.StackPlan, apply func(context.Context) (string, error)) {
	var same int
	p.Lines, same = planfmt.Lines(answer)
	p.Seen = answer.GetId()
	if len(p.Lines) > 0 && same > 0 {
		p.Lines = append(p.Lines, planfmt.Line{Text: phrase.Plural(same, "object") + " unchanged"})
	}
	for _, step := range answer.GetSteps() {
		if step.GetAction() == specdiff.PlanRemove && step.GetKind() == "service" {
			p.Warning = "This removes services."
		}
		if step.GetAction() != specdiff.PlanKeep && step.GetAction() != specdiff.PlanLeave && !planfmt.Refused(answer) {
			p.Apply = apply
		}
	}
	if planfmt.Refused(answer) {
		p.Warning = "The swarm refuses a step of this plan, so nothing can be applied."
	}
}

// planScale changes the number of tasks of a service.
func planScale(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	s, p, err := c.serviceOf(ctx, form, "Scale")
	if err != nil {
		return nil, err
	}
	name, mode := s.Spec.Name, &s.Spec.Mode
	var tasks *uint64
	switch {
	case mode.Replicated != nil:
		tasks = mode.Replicated.Replicas
	case mode.ReplicatedJob != nil:
		tasks = mode.ReplicatedJob.TotalCompletions
	default:
		return p, model.Errorf(model.Invalid, "%s has one task on every node that it may use, so it has no number of tasks to change", name)
	}
	text := strings.TrimSpace(form.Get("tasks"))
	if text == "" && tasks != nil {
		text = strconv.FormatUint(*tasks, 10)
	}
	p.Fields = []field{{Name: "tasks", Label: "Replicas", Type: "number", Value: text}}
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return p, model.Errorf(model.Invalid, "%q is not a number of tasks", text)
	}
	if err := autoscale.CheckManual(name, s.Spec.Labels, n); err != nil {
		return p, err
	}
	s.Spec, err = deploy.Scaled(ctx, c.skep, s.Spec, n)
	if err != nil {
		return p, err
	}
	p.Command = fmt.Sprintf("skep scale %s=%d", name, n)
	if n == 0 && mode.Replicated != nil {
		p.Warning = name + " stops until it is scaled up again."
	}
	return c.planUpdate(ctx, form, s, p, "--accept")
}

// planImage gives a service another image.
func planImage(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	s, p, err := c.serviceOf(ctx, form, "Change the image of")
	if err != nil {
		return nil, err
	}
	container := s.Spec.TaskTemplate.ContainerSpec
	if container == nil {
		return p, model.Errorf(model.Invalid, "%s runs no containers", s.Spec.Name)
	}
	image := cmp.Or(strings.TrimSpace(form.Get("image")), imageName(container.Image))
	p.Fields = []field{{Name: "image", Label: "Image", Type: "text", Value: image}}
	if image != imageName(container.Image) { // the same name keeps its digest
		container.Image = image
		p.Command = "docker service update --no-resolve-image --image " + printable.Command(image) + " " + s.Spec.Name
	}
	return c.planUpdate(ctx, form, s, p, "")
}

// planRestart replaces the tasks of a service, one after the other as in any update.
func planRestart(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	s, p, err := c.serviceOf(ctx, form, "Restart")
	if err != nil {
		return nil, err
	}
	s.Spec.TaskTemplate.ForceUpdate++
	p.Command = "skep restart " + s.Spec.Name
	return c.planUpdate(ctx, form, s, p, "")
}

// rolloutOf returns the current rollout of a service that the caller can see, or nil if this manager does not know it.
func (c *caller) rolloutOf(serviceID string) *skepv1.Rollout {
	at, err := c.follow()
	if err != nil || at.Snapshot().Service(serviceID) == nil {
		return nil
	}
	return rollout.CurrentOf(at.Snapshot(), at.Snapshot().Service(serviceID))
}

// planPause returns the plan function that pauses or resumes an update or a schedule.
func planPause(how, title, text string) func(context.Context, *caller, url.Values) (*plan, error) {
	return func(ctx context.Context, c *caller, form url.Values) (*plan, error) {
		s, p, err := c.serviceOf(ctx, form, title)
		if err != nil {
			return nil, err
		}
		p.Lines = []planfmt.Line{{Text: text}}
		p.Command = "skep " + how + " " + s.Spec.Name
		if r := c.rolloutOf(s.ID); rollout.Replacing(r) && s.JobStatus == nil {
			p.Lines[0].More, p.Seen = []string{rollout.Message(r)}, fmt.Sprint(r.GetId(), r.GetPaused())
		}
		p.Apply = func(ctx context.Context) (string, error) {
			_, err := c.skep.SetPaused(ctx, &skepv1.SetPausedRequest{ServiceId: s.ID, Paused: how == "pause"})
			return "", err
		}
		return p, nil
	}
}

// planPromote continues an update whose canaries are ready.
func planPromote(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	s, p, err := c.serviceOf(ctx, form, "Promote the canaries of")
	if err != nil {
		return nil, err
	}
	r := c.rolloutOf(s.ID)
	if !rollout.Replacing(r) {
		return p, model.Errorf(model.Precondition, "%s is not being updated", s.Spec.Name)
	}
	p.Lines = []planfmt.Line{{Text: "the other tasks are replaced with the version of the canaries", More: []string{rollout.Message(r)}}}
	p.Command, p.Seen = "skep promote "+s.Spec.Name, fmt.Sprint(r.GetId())
	p.Apply = func(ctx context.Context) (string, error) {
		_, err := c.skep.Promote(ctx, s.ID)
		return "", err
	}
	return p, nil
}

// planRun starts a run of a scheduled job.
func planRun(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	s, p, err := c.serviceOf(ctx, form, "Run")
	if err != nil {
		return nil, err
	}
	p.Lines = []planfmt.Line{{Text: "a run starts now, or when the one in progress has ended; the schedule does not change"}}
	p.Command, p.Seen = "skep run "+s.Spec.Name, s.ID
	p.Apply = func(ctx context.Context) (string, error) {
		_, err := c.skep.StartRun(ctx, s.ID)
		return "", err
	}
	return p, nil
}

// planRemove removes a service.
func planRemove(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	s, p, err := c.serviceOf(ctx, form, "Remove")
	if err != nil {
		return nil, err
	}
	p.Warning = "All tasks of " + s.Spec.Name + " stop, and their logs are no longer available under that name."
	p.Lines = []planfmt.Line{{Text: "remove service " + s.Spec.Name, More: []string{"its volumes, secrets, configs and networks are kept"}}}
	p.Command, p.Seen = "skep rm --service "+s.Spec.Name, s.ID
	p.Apply = func(ctx context.Context) (string, error) {
		_, err := c.ServiceRemove(ctx, s.ID, client.ServiceRemoveOptions{})
		p.Back = "services"
		return "", err
	}
	return p, nil
}
