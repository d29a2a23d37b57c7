package ui

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/edge/composegen"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// planEdit shows the compose file of a running stack, and deploys the user's edits. The form also carries the text that
// the user began with, so that the edits do not undo what others have changed meanwhile.
func planEdit(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	name := form.Get("stack")
	current, err := c.runningStack(ctx, name)
	if err != nil {
		return nil, err
	}
	if !form.Has("base") {
		text, err := current.Text()
		if err != nil {
			return nil, err
		}
		form.Set("base", text)
		form.Set("file", text)
	}
	file, prune := typed(form, "file"), pruneField(form)
	p := &plan{Title: "Edit " + name, Back: address("stack", "name", name), Fields: []field{
		{Name: "file", Label: "Compose file", Type: "textarea", Value: file, Rows: editorRows}, uploadField(), prune,
	}}
	uploads, err := readUploads(c.files)
	if err != nil {
		return p, err
	}
	base, err := c.loadCompose(ctx, typed(form, "base"), current.LoadName(), nil)
	if err != nil {
		return p, model.Wrap(model.Invalid, err, "read the generated file")
	}
	edited, err := c.loadCompose(ctx, file, current.LoadName(), uploads)
	if err != nil {
		return p, model.Wrap(model.Invalid, err, "read the file")
	}
	undone, err := c.undoneMigrations(name, base, edited)
	if err != nil {
		return p, err
	}
	if err := current.Merge(base, edited); err != nil {
		return p, err
	}
	s, err := c.snapshot(ctx)
	if err != nil {
		return p, err
	}
	p.Notes = unappliedNotes(s, name, "This file has the values that run, so an edit does not apply them.")
	o := deploy.Options{Prune: prune.checked(), KeepImages: true, Except: undone}
	o.SkipBackup = fileBacksUpFirst(edited) && p.offerSkipBackup(form)
	if err := c.planStack(ctx, p, form, edited, uploads, o, false); err != nil {
		return p, err
	}
	return p, c.guardBranch(ctx, p, name, form)
}

// runningStack returns the services of a stack that the caller can see, without one-off runs.
func (c *caller) runningStack(ctx context.Context, name string) (composegen.Stack, error) {
	stack := composegen.Stack{Name: name}
	services, err := c.ServiceList(ctx, client.ServiceListOptions{Filters: deploy.StackFilter(name)})
	if err != nil {
		return stack, err
	}
	networks, err := c.NetworkList(ctx, client.NetworkListOptions{})
	if err != nil {
		return stack, err
	}
	at, err := c.follow()
	if err != nil {
		return stack, err
	}
	names := map[string]string{}
	for _, predefined := range netspec.PredefinedNetworks() { // the list has the IDs that they have on this node
		names[at.Snapshot().IDByName(model.Networks, predefined)] = predefined
	}
	for _, n := range networks.Items {
		names[n.ID] = n.Name
	}
	for _, s := range services.Items {
		for i, a := range s.Spec.TaskTemplate.Networks {
			s.Spec.TaskTemplate.Networks[i].Target = cmp.Or(names[a.Target], a.Target)
		}
		if s.Spec.Labels[workload.RunLabel] == "" {
			stack.Services = append(stack.Services, deploy.Unmarked(s.Spec))
		}
	}
	if len(stack.Services) == 0 {
		return stack, model.Errorf(model.NotFound, "stack %s has no services", name)
	}
	return stack, nil
}

// planRemoveStack removes a stack, once the user has typed its name.
func planRemoveStack(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	name, confirmation := form.Get("stack"), strings.TrimSpace(form.Get("confirm"))
	p := &plan{Title: "Remove " + name, Back: address("stack", "name", name), Command: "skep rm " + printable.Command(name), Fields: []field{
		{Name: "confirm", Label: "To confirm, type the name of the stack", Type: "text", Value: confirmation},
	}}
	objects, err := deploy.ObjectsOf(ctx, c.Client, name)
	if err != nil {
		return p, err
	}
	if len(objects) == 0 {
		return p, model.Errorf(model.NotFound, "there is no stack %s", name)
	}
	var ids []string
	for _, o := range objects {
		action := "remove "
		if o.IsRotated {
			action = "keep rotated "
		}
		p.Lines, ids = append(p.Lines, planfmt.Line{Text: action + o.Kind + " " + o.Name}), append(ids, o.ID)
	}
	slices.Sort(ids)
	p.Lines, p.Seen = append(p.Lines, planfmt.Line{Text: "volumes are kept, with their data"}), fmt.Sprint(ids)
	contents, _ := c.skep.GetStackContents(ctx, &skepv1.GetStackContentsRequest{Stack: name}) // a removal must work without them
	for _, text := range deploy.DescribeKept(name, contents) {
		p.Lines = append(p.Lines, planfmt.Line{Text: text})
	}
	p.Warning = "All tasks of " + name + " stop. Their logs are no longer available under that name, " +
		"and the removed secrets cannot be recovered."
	if confirmation == name {
		p.Apply = func(ctx context.Context) (string, error) {
			if err := deploy.PauseGit(ctx, c.skep, name, contents); err != nil {
				return "", err
			}
			// Closing the page must not leave half a stack.
			if err := deploy.Remove(context.WithoutCancel(ctx), c.Client, name, objects, func(string, ...any) {}); err != nil {
				return "", err
			}
			p.Back = "stacks"
			return "", nil
		}
	}
	return p, nil
}
