package ui

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/autoscale"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// serviceButtons returns the actions available in a service's current state.
func (v *pageState) serviceButtons(s *api.Service) []button {
	name := s.GetSpec().GetAnnotations().GetName()
	var list []button
	add := func(actions ...string) {
		for _, a := range actions {
			list = append(list, v.button(a, "service", name))
		}
	}
	switch s.GetUpdateStatus().GetState() {
	case api.UpdateStatus_UPDATING:
		add("hold", "undo")
	case api.UpdateStatus_PAUSED:
		add("resume", "undo")
	case api.UpdateStatus_ROLLBACK_STARTED:
		add("hold")
	case api.UpdateStatus_ROLLBACK_PAUSED:
		add("resume")
	default:
	}
	if s.GetSpec().GetGlobal() == nil && s.GetSpec().GetGlobalJob() == nil {
		add("scale")
	}
	add("image", "restart")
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
func (c *caller) planUpdate(ctx context.Context, s swarm.Service, p *plan) (*plan, error) {
	answer, err := c.skep.Plan(ctx, skepclient.PlanRequest{Services: []swarm.ServiceSpec{s.Spec}})
	if err != nil {
		if strings.Contains(err.Error(), "no stack given") {
			err = model.Errorf(model.Unimplemented, "the leader needs version 0.5.0 to plan this")
		}
		return p, err
	}
	p.show(answer, func(ctx context.Context) (string, error) {
		_, err := c.ServiceUpdate(ctx, s.ID, client.ServiceUpdateOptions{Version: s.Version, Spec: s.Spec})
		return "", err
	})
	return p, nil
}

// show fills p from the swarm's plan. It sets p.Apply only if there are changes and none is refused.
func (p *plan) show(answer *skepv1.StackPlan, apply func(context.Context) (string, error)) {
	var same int
	p.Lines, same = planfmt.Lines(answer)
	p.Seen = answer.GetId()
	if len(p.Lines) > 0 && same > 0 {
		p.Lines = append(p.Lines, planfmt.Line{Text: count(same, "object") + " unchanged"})
	}
	for _, step := range answer.GetSteps() {
		if step.GetAction() != model.PlanKeep && step.GetAction() != model.PlanLeave && !planfmt.Refused(answer) {
			p.Apply = apply
		}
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
	p.Fields = []field{{Name: "tasks", Label: "Tasks", Type: "number", Value: text}}
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return p, model.Errorf(model.Invalid, "%q is not a number of tasks", text)
	}
	if err := autoscale.CheckManual(name, s.Spec.Labels, n); err != nil {
		return p, err
	}
	if mode.Replicated != nil {
		mode.Replicated.Replicas = &n
	} else {
		mode.ReplicatedJob.TotalCompletions = &n
	}
	p.Command = fmt.Sprintf("skep scale %s=%d", name, n)
	return c.planUpdate(ctx, s, p)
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
	}
	p.Command = "docker service update --image " + image + " " + s.Spec.Name
	return c.planUpdate(ctx, s, p)
}

// planRestart replaces the tasks of a service, one after the other as in any update.
func planRestart(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	s, p, err := c.serviceOf(ctx, form, "Restart")
	if err != nil {
		return nil, err
	}
	s.Spec.TaskTemplate.ForceUpdate++
	p.Command = "docker service update --force " + s.Spec.Name
	return c.planUpdate(ctx, s, p)
}

// planUndo rolls the update of a service back.
func planUndo(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	s, p, err := c.serviceOf(ctx, form, "Roll back the update of")
	if err != nil {
		return nil, err
	}
	if s.PreviousSpec == nil {
		return p, model.Errorf(model.Precondition, "the swarm does not know what %s was before", s.Spec.Name)
	}
	p.Command = "docker service rollback " + s.Spec.Name
	present := s.Spec
	s.Spec = *s.PreviousSpec
	p, err = c.planUpdate(ctx, s, p)
	if p.Apply != nil {
		p.Apply = func(ctx context.Context) (string, error) {
			_, err := c.ServiceUpdate(ctx, s.ID, client.ServiceUpdateOptions{Version: s.Version, Spec: present, Rollback: "previous"})
			return "", err
		}
	}
	return p, err
}

// planPace returns the plan function that pauses or resumes an update.
func planPace(how, title, text string) func(context.Context, *caller, url.Values) (*plan, error) {
	return func(ctx context.Context, c *caller, form url.Values) (*plan, error) {
		s, p, err := c.serviceOf(ctx, form, title)
		if err != nil {
			return nil, err
		}
		p.Lines = []planfmt.Line{{Text: text}}
		p.Command = "skep " + how + " " + s.Spec.Name
		if s.UpdateStatus != nil {
			p.Lines[0].More = []string{s.UpdateStatus.Message}
			p.Seen = string(s.UpdateStatus.State) + " " + fmt.Sprint(s.UpdateStatus.StartedAt)
		}
		p.Apply = func(ctx context.Context) (string, error) {
			_, err := c.skep.SetPaused(ctx, &skepv1.SetPausedRequest{ServiceId: s.ID, Paused: how == "pause"})
			return "", err
		}
		return p, nil
	}
}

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

const (
	// lastLines are shown of a task, of at most lineBytes, if its node answers within lineTime.
	lastLines = "5"
	lineBytes = 64 << 10
	lineTime  = 5 * time.Second
)

// showLines shows the last log lines of a task. Logs are fetched only on request.
func showLines(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	ctx, cancel := context.WithTimeout(ctx, lineTime)
	defer cancel()
	p := &plan{Title: "Last lines of " + form.Get("name"), Back: "overview"}
	found, err := c.TaskInspect(ctx, form.Get("task"), client.TaskInspectOptions{})
	if err != nil {
		return p, err
	}
	p.Command = "docker service logs --tail " + lastLines + " " + found.Task.ID
	lines, err := c.TaskLogs(ctx, found.Task.ID, client.TaskLogsOptions{ShowStdout: true, ShowStderr: true, Tail: lastLines})
	if err != nil {
		return p, err
	}
	defer lines.Close() //nolint:errcheck // it is in memory
	var out bytes.Buffer
	if spec := found.Task.Spec.ContainerSpec; spec != nil && spec.TTY {
		_, err = out.ReadFrom(lines)
	} else {
		_, err = stdcopy.StdCopy(&out, &out, lines)
	}
	text := out.Bytes()
	p.Text = strings.ToValidUTF8(string(text[max(0, len(text)-lineBytes):]), "?")
	if p.Text == "" && err == nil {
		p.Text = "The task has no logs, or its node has removed them."
	}
	return p, err
}
