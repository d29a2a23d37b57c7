package alloc

import (
	"errors"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/reason"
)

// pendingMessage is the status message of a task that waits for a node.
const pendingMessage = "pending task scheduling"

// claims returns what an attachment holds in the network.
func (n *network) claims(a *api.NetworkAttachment) []claim {
	var out []claim
	for _, cidr := range a.GetAddresses() {
		out = append(out, n.addresses(cidr)...)
	}
	return out
}

func (s *State) attachmentClaims(attachments []*api.NetworkAttachment) []claim {
	var out []claim
	for _, a := range attachments {
		if n := s.networks[a.GetNetwork().GetId()]; n != nil {
			out = append(out, n.claims(a)...)
		}
	}
	return out
}

// setTask updates the State with the stored record of a task.
func (s *State) setTask(id string, stored *api.Task) {
	o := owner{model.Tasks, id}
	switch {
	case stored == nil || netspec.AddressesReleased(stored):
		s.setClaims(o, nil)
	case len(stored.GetNetworks()) > 0 || s.claims[o] != nil:
		s.setClaims(o, s.attachmentClaims(stored.GetNetworks()))
	}
}

// setNode updates the State with the stored record of a node.
func (s *State) setNode(id string, stored *api.Node) {
	if stored == nil || stored.GetStatus().GetState() == api.NodeStatus_DOWN {
		delete(s.present, id)
	} else {
		s.present[id] = stored
	}
	s.setClaims(owner{model.Nodes, id}, s.attachmentClaims(stored.GetAttachments()))
}

// Task allocates the endpoint and network attachments of a new task, and moves it from NEW to PENDING. v is the task's
// service, or nil if it has none, and service is the error that Service returned for v. If allocation is blocked, the
// task stays NEW, its status says why, and the error is a *BlockedError. Task edits t in place, so t must not be a
// stored record, and reports whether it changed anything.
func (s *State) Task(t *api.Task, v *api.Service, service error, now time.Time) (bool, error) {
	if t.GetStatus().GetState() != api.TaskState_NEW {
		return false, nil
	}
	g := &grant{State: s, owner: owner{model.Tasks, t.GetId()}, service: model.NameOf(v)}
	err := service
	var attachments []*api.NetworkAttachment
	if err == nil {
		attachments, err = g.attach(t, v)
	}
	if err != nil {
		g.undo(0)
		return explain(t, err), err
	}
	g.keep()
	t.Networks = attachments
	if v.GetEndpoint() != nil {
		t.Endpoint = endpointFor(t, v.GetEndpoint())
	}
	t.Status = &api.TaskStatus{
		State: api.TaskState_PENDING, Message: pendingMessage, Timestamp: timestamppb.New(now),
	}
	return true, nil
}

// endpointFor returns a service's endpoint with the target ports of a task's own revision. They differ for a task that
// replaces an old one while an update is paused.
func endpointFor(t *api.Task, e *api.Endpoint) *api.Endpoint {
	own := t.GetEndpoint().GetSpec()
	targets := map[ports.Port]uint32{}
	for _, o := range own.GetPorts() {
		if o.GetPublishMode() == api.PortConfig_INGRESS {
			targets[ports.Of(o)] = o.GetTargetPort()
		}
	}
	out := e
	for i, p := range e.GetPorts() {
		target, known := targets[ports.Of(p)]
		if !known || p.GetPublishMode() != api.PortConfig_INGRESS || target == p.GetTargetPort() {
			continue
		}
		if out == e {
			out = model.Clone(e)
		}
		out.Spec, out.GetPorts()[i].TargetPort = own, target
	}
	return out
}

// explain writes into a task's status why it waits.
func explain(t *api.Task, err error) bool {
	var why reason.Reason
	if b, ok := errors.AsType[*BlockedError](err); ok {
		why = b.Reason
		if b.Text == "" {
			return false
		}
	}
	if t.GetStatus().GetErr() == err.Error() {
		return false
	}
	reason.SetError(t.GetStatus(), err.Error(), why)
	return true
}

// attach makes the attachments that a task needs: the ingress network's first, if its
// service is published through the mesh, then those that its spec names.
func (g *grant) attach(t *api.Task, v *api.Service) ([]*api.NetworkAttachment, error) {
	var out []*api.NetworkAttachment
	if model.PublishesIngress(v.GetSpec()) {
		n, err := g.mesh()
		if err != nil {
			return nil, err
		}
		addrs, err := g.addresses(n, nil)
		if err != nil {
			return nil, err
		}
		out = append(out, &api.NetworkAttachment{Network: n.record, Addresses: addrs})
	}
	wanted := t.GetSpec().GetNetworks()
	// The task may predate model.TemplateOf. One with another template was not admitted to the service's networks.
	if len(wanted) == 0 && len(model.NetworksOf(v.GetSpec())) > 0 && proto.Equal(t.GetSpec(), v.GetSpec().GetTask()) {
		wanted = model.NetworksOf(v.GetSpec())
	}
	networks, err := g.attached(wanted)
	if err != nil {
		return nil, err
	}
	for _, n := range networks {
		a := &api.NetworkAttachment{Network: n.record}
		var requested []string
		for _, w := range wanted {
			if g.find(w.GetTarget()) == n {
				a.Aliases = append(a.Aliases, w.GetAliases()...)
				a.DriverAttachmentOpts = w.GetDriverAttachmentOpts()
				requested = append(requested, w.GetAddresses()...)
			}
		}
		if n.overlay() {
			a.Addresses, err = g.requested(n, requested)
			if err != nil {
				return nil, err
			}
		}
		out = append(out, a)
	}
	return out, nil
}

// requested allocates the addresses that the owner requests, and any free address for the remaining families.
func (g *grant) requested(n *network, texts []string) ([]string, error) {
	var wanted []string
	for _, text := range texts {
		a, err := netip.ParseAddr(text)
		if err != nil {
			p, err := netip.ParsePrefix(text)
			if err != nil {
				return nil, blocked(n.record.GetId(), "network %s: the requested address %q is not an IP address", nameOf(n.record), text)
			}
			a = p.Addr()
		}
		i := slices.IndexFunc(n.subnets, func(sub *subnet) bool { return sub.prefix.Contains(a) })
		if i < 0 {
			return nil, blocked(n.record.GetId(), "network %s: the requested address %s is in none of its subnets", nameOf(n.record), a)
		}
		v, ok := n.subnets[i].number(a)
		if ok && !n.subnets[i].host(v) {
			return nil, blocked(n.record.GetId(), "network %s: the requested address %s is reserved in its subnet", nameOf(n.record), a)
		}
		if !ok || !g.want(n.subnets[i].pool, v) {
			return nil, blocked(n.record.GetId(), "network %s: the requested address %s is in use: request another address, or omit it",
				nameOf(n.record), a)
		}
		wanted = append(wanted, n.subnets[i].cidr(v))
	}
	return g.addresses(n, wanted)
}

// Node returns an edited copy of a node that has an address in exactly the ingress network and the networks in others,
// or nil if the node needs no change. For a Docker Engine, others are the networks of its tasks: it needs a load
// balancer address in each. For a routing node, they are those of the routed services. A node gets no address in
// networks that it cannot join. The error is a *BlockedError; the copy then has the addresses that could be allocated.
func (s *State) Node(v *api.Node, others ...string) (*api.Node, error) {
	ids := []string{s.ingress}
	for _, id := range others {
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	g := &grant{State: s, owner: owner{model.Nodes, v.GetId()}}
	var want []*api.NetworkAttachment
	var legacy *api.NetworkAttachment
	var failed error
	for _, id := range ids {
		n := s.networks[id]
		isReadyOverlay := n != nil && n.ready() && n.overlay()
		if !isReadyOverlay || model.Foreign(v.GetDescription()) && netspec.Unshared(n.record) != "" {
			continue
		}
		var present []string
		for _, a := range v.GetAttachments() {
			if a.GetNetwork().GetId() == id {
				present = a.GetAddresses()
			}
		}
		addrs, err := g.addresses(n, present)
		if err != nil {
			failed = err
			continue
		}
		a := &api.NetworkAttachment{Network: n.record, Addresses: addrs}
		want = append(want, a)
		if id == s.ingress {
			legacy = a
		}
	}
	g.keep()
	edited := &api.Node{Attachments: want, Attachment: legacy}                        //nolint:staticcheck // Docker Engines fall back to it
	have := &api.Node{Attachments: v.GetAttachments(), Attachment: v.GetAttachment()} //nolint:staticcheck // as above
	if proto.Equal(edited, have) {
		return nil, failed
	}
	v = model.Clone(v)
	v.Attachments, v.Attachment = want, legacy //nolint:staticcheck // as above
	return v, failed
}
