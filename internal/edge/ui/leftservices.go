package ui

import (
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// This file removes or keeps the services of a git stack that are not in its files.

func (v *view) removeLeftButton(stack string, names []string) span {
	label := "Remove " + phrase.Plural(len(names), "service")
	if len(names) == 1 {
		label = "Remove " + names[0]
	}
	b := v.button("removeleft", "stack", stack, "services", strings.Join(names, " "))
	b.Button.ID = "do-removeleft-" + names[0]
	return b.as(label, "")
}

// leftButtons returns the choices for a problem or a note about such services.
func (v *view) leftButtons(p *skepv1.Problem) toolbar {
	remove := v.removeLeftButton(p.GetStack(), p.GetNames())
	remove.Button.ID += "-choice"
	return toolbar{remove, v.button("dismissleft", "stack", p.GetStack()).as("Dismiss", p.GetCode())}
}

// leftNotice names those of a stack that are no problem.
func (v *view) leftNotice(stack string) (list []notice) {
	for _, p := range v.overview.GetNotes() {
		if p.GetCode() == problemcode.GitOtherService && p.GetStack() == stack {
			list = append(list, notice{
				State: Idle, Title: "Services that are not in the files", Lines: []cell{linksTo("service", p.GetNames())}, Toolbar: v.leftButtons(p),
			})
		}
	}
	return list
}

// leftServices returns those of a stack in the user's scope. It fails if there is none.
func (c *caller) leftServices(ctx context.Context, stack string) (list []*api.Service, err error) {
	s, err := c.snapshot(ctx)
	if err != nil {
		return nil, err
	}
	if r := gitsource.Records().Get(s, stack); r != nil {
		for _, l := range gitsource.Left(s, r) {
			list = append(list, s.Service(l.GetId()))
		}
	}
	if len(list) == 0 {
		return nil, model.Errorf(model.Precondition, "stack %s has no services that have left its files", stack)
	}
	return list, nil
}

// planRemoveLeft removes the services of a form, unless they have returned to the files.
func planRemoveLeft(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	stack, chosen := form.Get("stack"), strings.Fields(form.Get("services"))
	p := &plan{Title: "Remove what has left the files of " + stack, Back: address("stack", "name", stack), Verb: "Remove"}
	list, err := c.leftServices(ctx, stack)
	list = slices.DeleteFunc(list, func(s *api.Service) bool { return !slices.Contains(chosen, model.NameOf(s)) })
	if len(list) == 0 {
		return p, err
	}
	p.Command, p.Warning = "skep rm --service", "Their tasks stop, and their logs are no longer available."
	for _, s := range list {
		name := model.NameOf(s)
		p.Lines = append(p.Lines, planfmt.Line{Text: "remove service " + name})
		p.Command, p.Seen = p.Command+" "+name, p.Seen+" "+s.GetId()
		if https, _ := routes.Parse(s.GetSpec().GetAnnotations().GetLabels()); len(https.Routes) > 0 { // invalid labels have no routes
			p.Warning += " " + name + " still has the route " + routes.Address(https.Routes[0]) + "."
		}
	}
	p.Lines = append(p.Lines, planfmt.Line{Text: "volumes are kept, with their data"})
	p.Apply = func(ctx context.Context) (string, error) {
		for _, s := range list {
			if _, err := c.ServiceRemove(ctx, s.GetId(), client.ServiceRemoveOptions{}); err != nil && !errdefs.IsNotFound(err) {
				return "", err
			}
		}
		return "", nil
	}
	return p, nil
}

// planDismissLeft accepts that they stay.
func planDismissLeft(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	stack := form.Get("stack")
	p := &plan{Title: "Keep what is not in the files of " + stack, Back: address("stack", "name", stack), Verb: "Dismiss"}
	list, err := c.leftServices(ctx, stack)
	if err != nil {
		return p, err
	}
	for _, s := range list {
		p.Lines = append(p.Lines, planfmt.Line{Text: "keep service " + model.NameOf(s) + " as it is, and no longer report it"})
		p.Seen += " " + s.GetId()
	}
	p.Command, p.Apply = "skep git dismiss "+stack, c.setGit(&skepv1.ControlGitRequest{Stack: stack, DismissLeft: true})
	return p, nil
}
