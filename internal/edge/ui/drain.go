package ui

import (
	"context"
	"fmt"
	"net/url"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// drainEvery is how often the tasks that a drain waits for are fetched.
const drainEvery = 2 * time.Second

// drainOf returns the node that a form is about, the beginning of its plan, and the tasks that a drain waits for.
func (c *caller) drainOf(ctx context.Context, form url.Values, title string) (swarm.Node, *plan, []skepclient.DrainingTask, error) {
	found, err := c.NodeInspect(ctx, form.Get("node"), client.NodeInspectOptions{})
	if err != nil {
		return swarm.Node{}, nil, nil, err
	}
	name := found.Node.Description.Hostname
	// A leader that cannot report on a drain cannot pace one either.
	left, err := c.skep.Draining(ctx, found.Node.ID)
	return found.Node, &plan{Title: title + " " + name, Back: address("node", "name", name)}, left, err
}

// planDrain begins a paced drain. As with `skep drain`, the user must accept it if a task cannot move safely.
func planDrain(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	accept := field{Name: "force", Label: "Drain even if some tasks cannot move safely", Type: "checkbox", Value: form.Get("force")}
	node, p, _, err := c.drainOf(ctx, form, "Drain")
	if err != nil {
		return p, err
	}
	node.Spec.Availability = swarm.NodeAvailabilityDrain
	moves, err := c.skep.PlanNode(ctx, node.ID, node.Spec)
	if err != nil {
		return p, err
	}
	p.Lines = []planfmt.Line{{Text: "the node gets no new tasks, and each service moves at the pace of its update settings"}}
	blocked := false
	for _, m := range moves {
		action, blocker := planfmt.DrainAction(m)
		line := planfmt.Line{Text: m.Service + ", " + phrase.Plural(m.Leave, "task") + ": " + action}
		if blocker != "" {
			line.More, blocked = []string{blocker}, true
		}
		p.Lines = append(p.Lines, line)
	}
	p.Seen, p.Fields, p.Command = fmt.Sprint(p.Lines), []field{accept}, "skep drain "+c.nodeArgument(node)
	if blocked {
		p.Warning = node.Description.Hostname + " cannot be drained safely. " + stranded(moves)
		if !accept.checked() {
			return p, nil
		}
		p.Command = "" // `skep drain` either refuses, or with --force stops those tasks
		p.Lines = append(p.Lines, planfmt.Line{Text: "tasks that cannot move keep running until you stop them on the node's page"})
	}
	p.Apply = func(ctx context.Context) (string, error) {
		return "", deploy.Drain(ctx, c.Client, node.ID, nodespec.DrainPaced)
	}
	return p, nil
}

// planForceDrain stops the tasks that a drain waits for.
func planForceDrain(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	node, p, left, err := c.drainOf(ctx, form, "Stop the remaining tasks on")
	if err != nil || node.Spec.Availability != swarm.NodeAvailabilityDrain || len(left) == 0 {
		return p, err
	}
	for _, t := range left {
		p.Lines = append(p.Lines, planfmt.Line{Text: "stop " + t.Name})
	}
	p.Command = "skep drain " + c.nodeArgument(node) + " --force --timeout 0s" // with a timeout, it would wait for them first
	p.Seen, p.Warning = fmt.Sprint(p.Lines), "These tasks stop now, even if no other node can replace them."
	p.Apply = func(ctx context.Context) (string, error) {
		return "", deploy.Drain(ctx, c.Client, node.ID, nodespec.DrainForced)
	}
	return p, nil
}

// drainNotice lists the tasks that a paced drain waits for.
func (v *view) drainNotice(node *api.Node) []notice {
	if nodespec.DrainOf(node) != nodespec.DrainPaced {
		return nil
	}
	left := remote[[]skepclient.DrainingTask]{
		Key: "drain " + node.GetId(), Every: drainEvery, Wait: patiently,
		Fetch: func(ctx context.Context, c *caller) ([]skepclient.DrainingTask, error) {
			return c.skep.Draining(ctx, node.GetId())
		},
	}.get(v).Value
	if len(left) == 0 {
		return nil
	}
	n := notice{State: Changing, Title: "Drain in progress", Toolbar: toolbar{v.button("forcedrain", "node", node.GetId())}}
	for _, t := range left[:min(len(left), maxLinks)] {
		n.Lines = append(n.Lines, prose(t.Name+": "+t.Reason))
	}
	if more := len(left) - maxLinks; more > 0 {
		n.Lines = append(n.Lines, cell{dim(countMore(more))})
	}
	return []notice{n}
}
