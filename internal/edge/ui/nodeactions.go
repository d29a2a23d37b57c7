package ui

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/edge/planfmt"
	"github.com/skep-dev/skep/internal/platform/devdir"
)

// nodeButtons returns the actions available for a node.
func (v *view) nodeButtons(n *api.Node) toolbar {
	names := []string{"labels"}
	if n.GetSpec().GetAvailability() != api.NodeSpec_ACTIVE {
		names = append(names, "activate")
	}
	if n.GetSpec().GetAvailability() == api.NodeSpec_ACTIVE {
		names = append(names, "pause")
	}
	manager := n.GetSpec().GetDesiredRole() == api.NodeRole_MANAGER
	if !manager {
		names = append(names, "promote")
	}
	if n.GetSpec().GetAvailability() != api.NodeSpec_DRAIN {
		names = append(names, "drain")
	}
	if manager {
		names = append(names, "demote")
	} else if n.GetStatus().GetState() == api.NodeStatus_DOWN {
		names = append(names, "removenode")
	}
	list := toolbar{linkButton("Logs", address("logs", "name", model.NodeName(n)))}
	for _, name := range names {
		list = append(list, v.button(name, "node", n.GetId()))
	}
	return list
}

// planNode returns the plan function of a node update. change edits the spec and returns the `skep nodes` arguments.
func planNode(verb string, change func(spec *swarm.NodeSpec, form url.Values, p *plan) (command string, err error)) func(context.Context,
	*caller, url.Values) (*plan, error) {
	return func(ctx context.Context, c *caller, form url.Values) (*plan, error) {
		found, err := c.NodeInspect(ctx, form.Get("node"), client.NodeInspectOptions{})
		if err != nil {
			return nil, err
		}
		node, spec := found.Node, found.Node.Spec
		spec.Labels = maps.Clone(spec.Labels)
		name := node.Description.Hostname
		p := &plan{Title: verb + " " + name, Back: address("node", "name", name)}
		command, err := change(&spec, form, p)
		if err != nil {
			return p, err
		}
		lines := nodeChanges(node.Spec, spec)
		if len(lines) == 0 {
			return p, nil
		}
		p.Command = "skep nodes " + command + " " + c.nodeArgument(node)
		moves, err := c.skep.PlanNode(ctx, node.ID, spec)
		if err != nil {
			return p, err
		}
		p.Lines = append(lines, moved(moves)...)
		p.Seen, p.Warning = fmt.Sprint(p.Lines), stranded(moves)
		p.Apply = func(ctx context.Context) (string, error) {
			_, err := c.NodeUpdate(ctx, node.ID, client.NodeUpdateOptions{Version: node.Version, Spec: spec})
			return "", err
		}
		return p, nil
	}
}

// nodeArgument returns how a command names a node: by its host name, unless that host has joined more than once.
func (c *caller) nodeArgument(node swarm.Node) string {
	at, err := c.follow()
	if err != nil || len(slices.Collect(at.Snapshot().NodesByHostname(node.Description.Hostname))) > 1 {
		return node.ID
	}
	return printable.Command(node.Description.Hostname)
}

// stranded warns of the services with tasks that no other node could take.
func stranded(moves []skepclient.NodeMove) string {
	var services []string
	for _, m := range moves {
		if m.Wait > 0 && !m.Global {
			services = append(services, m.Service)
		}
	}
	if len(services) == 0 {
		return ""
	}
	return "No other node can take the tasks of " + phrase.Few(services) + "."
}

// planRemoveNode removes a node that is down from the swarm.
func planRemoveNode(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	found, err := c.NodeInspect(ctx, form.Get("node"), client.NodeInspectOptions{})
	if err != nil {
		return nil, err
	}
	node, name := found.Node, found.Node.Description.Hostname
	p := &plan{Title: "Remove " + name, Back: "overview"}
	if node.Status.State != swarm.NodeStateDown {
		return p, model.Errorf(model.Precondition, "node %s is not down: drain it, and run `skep nodes leave` there", name)
	}
	p.Warning = "Make sure that " + name + " is powered off. If it is only unreachable, its tasks may still run and write to their volumes."
	p.Lines = []planfmt.Line{{Text: "remove node " + name, More: []string{
		"its certificate is revoked: the host has to join again",
		"services with data on it either wait for a restore or start elsewhere without that data: `skep nodes rm` lists which, and asks first",
	}}}
	p.Command, p.Seen = "skep nodes rm "+node.ID, node.ID
	p.Apply = func(ctx context.Context) (string, error) {
		_, err := c.NodeRemove(ctx, node.ID, client.NodeRemoveOptions{Force: true})
		return "", err
	}
	return p, nil
}

// nodeChanges says what differs between two specifications of a node.
func nodeChanges(old, updated swarm.NodeSpec) []planfmt.Line {
	var list []planfmt.Line
	add := func(what, from, to string) {
		if from != to {
			list = append(list, planfmt.Line{Text: planfmt.Change(&skepv1.SettingChange{What: what, From: from, To: to})})
		}
	}
	add("availability", string(old.Availability), string(updated.Availability))
	add("role", string(old.Role), string(updated.Role))
	keys := slices.Collect(maps.Keys(old.Labels))
	keys = slices.AppendSeq(keys, maps.Keys(updated.Labels))
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		from, had := old.Labels[key]
		to, has := updated.Labels[key]
		switch {
		case had && has:
			add("label "+key, strconv.Quote(from), strconv.Quote(to))
		case had:
			list = append(list, planfmt.Line{Text: "label " + key + " is removed"})
		default:
			list = append(list, planfmt.Line{Text: "label " + key + "=" + to + " is new"})
		}
	}
	return list
}

// moved says what tasks do when their node changes.
func moved(moves []skepclient.NodeMove) []planfmt.Line {
	tasks := func(n int, one, many string) string {
		if n == 1 {
			return "1 task " + one
		}
		return fmt.Sprintf("%d tasks %s", n, many)
	}
	var list []planfmt.Line
	for _, m := range moves {
		switch {
		case m.Start > 0:
			list = append(list, planfmt.Line{Text: m.Service + ": " + tasks(m.Start, "starts", "start")})
		case m.Global:
			list = append(list, planfmt.Line{Text: m.Service + ": " + tasks(m.Leave, "stops", "stop")})
		case m.Wait > 0:
			text := m.Service + ": " + tasks(m.Leave, "leaves the node", "leave the node") + ", and "
			switch {
			case m.Wait < m.Leave:
				text += fmt.Sprintf("%d of them", m.Wait)
			case m.Wait == 1:
				text += "it"
			default:
				text += "all"
			}
			list = append(list, planfmt.Line{Text: text + " would wait", More: []string{m.Why}})
		default:
			list = append(list, planfmt.Line{Text: m.Service + ": " + tasks(m.Leave, "moves to another node", "move to other nodes")})
		}
	}
	return list
}

func availability(a swarm.NodeAvailability) func(*swarm.NodeSpec, url.Values, *plan) (string, error) {
	return func(spec *swarm.NodeSpec, _ url.Values, _ *plan) (string, error) {
		spec.Availability = a
		return "set --availability " + string(a), nil
	}
}

func role(role swarm.NodeRole, command string) func(*swarm.NodeSpec, url.Values, *plan) (string, error) {
	return func(spec *swarm.NodeSpec, _ url.Values, _ *plan) (string, error) {
		spec.Role = role
		return command, nil
	}
}

// labels takes the labels that a form has, one a line.
func labels(spec *swarm.NodeSpec, form url.Values, p *plan) (string, error) {
	had := spec.Labels
	text := typed(form, "labels")
	if !form.Has("labels") {
		var lines []string
		for key, value := range had {
			lines = append(lines, key+"="+value)
		}
		slices.Sort(lines)
		text = strings.Join(lines, "\n")
	}
	p.Fields = []field{{Name: "labels", Label: "Labels, one KEY=VALUE per line", Type: "textarea", Value: text}}
	spec.Labels = map[string]string{}
	command := []string{"set"}
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line == "" {
			continue
		}
		key, value, _ := strings.Cut(line, "=")
		key = strings.TrimSpace(key)
		if key == "" || strings.ContainsAny(key, " \t") {
			return "", model.Errorf(model.Invalid, "%q is not of the form KEY=VALUE", line)
		}
		if _, twice := spec.Labels[key]; twice {
			return "", model.Errorf(model.Invalid, "the label %s is given twice", key)
		}
		spec.Labels[key] = strings.TrimSpace(value)
		if before, is := had[key]; !is || before != spec.Labels[key] {
			command = append(command, "--label-add", printable.Command(key+"="+spec.Labels[key]))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(had)) {
		if _, still := spec.Labels[key]; !still {
			command = append(command, "--label-rm", printable.Command(key))
		}
	}
	return strings.Join(command, " "), nil
}

// planJoin creates an expiring join token, and shows the join command once.
func planJoin(_ context.Context, c *caller, form url.Values) (*plan, error) {
	role, hours, uses := form.Get("role"), form.Get("hours"), form.Get("uses")
	if !form.Has("role") {
		role, hours, uses = "worker", "1", "1"
	}
	p := &plan{Title: "Add a node", Back: "nodes", Fields: []field{
		{Name: "role", Label: "Role", Type: "select", Value: role, Options: []string{"worker", "manager"}},
		{Name: "uses", Label: "Number of nodes", Type: "number", Value: uses},
		{Name: "hours", Label: "Hours until the join token expires", Type: "number", Value: hours},
	}}
	n, err := strconv.ParseUint(uses, 10, 16)
	if err != nil || n == 0 {
		return p, model.Errorf(model.Invalid, "%q is not a number of nodes", uses)
	}
	life, err := strconv.ParseUint(hours, 10, 16)
	if err != nil || life == 0 {
		return p, model.Errorf(model.Invalid, "%q is not a number of hours", hours)
	}
	p.Lines = []planfmt.Line{
		{Text: fmt.Sprintf("a join token admits %s as %s for %s", phrase.Plural(int(n), "node"), role, phrase.Plural(int(life), "hour"))},
	}
	p.Command = fmt.Sprintf("skep token create --role %s --uses %d --ttl %dh", role, n, life)
	p.Seen = p.Command
	p.Apply = func(ctx context.Context) (string, error) {
		info, err := c.Info(ctx, client.InfoOptions{})
		if err != nil {
			return "", err
		}
		self, err := c.NodeInspect(ctx, info.Info.Swarm.NodeID, client.NodeInspectOptions{})
		if err != nil {
			return "", err
		}
		addr := info.Info.Swarm.NodeAddr
		if m := self.Node.ManagerStatus; m != nil && m.Addr != "" {
			addr = m.Addr
		}
		ttl := durationpb.New(time.Duration(life) * time.Hour)
		answer, err := c.skep.CreateToken(ctx, &skepv1.CreateTokenRequest{Role: role, Ttl: ttl, Uses: uint32(n)})
		if err != nil {
			return "", err
		}
		if devdir.InNode(info.Info.DockerRootDir) {
			return "Other hosts cannot reach a dev swarm. Its own nodes can join with this token:\n\n" + answer.GetToken(), nil
		}
		return fmt.Sprintf("Run this on the other host:\n\nskep up --join %s %s", answer.GetToken(), addr), nil
	}
	return p, nil
}
