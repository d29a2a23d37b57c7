package httpsadmin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/https/maintenance"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// confirmTimeout is how long SetMaintenance waits for the routers. It is below the timeout of the call.
const confirmTimeout = 10 * time.Second

// SetMaintenance begins, changes or ends the maintenance of a stack in the caller's scope. It waits for the routers
// even if nothing changes, so that it can be repeated after an interruption.
func (h *Server) SetMaintenance(ctx context.Context, req *skepv1.SetMaintenanceRequest) (*skepv1.SetMaintenanceResponse, error) {
	stack := req.GetStack()
	wanted, err := wantedMaintenance(req)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(skepv1.SetMaintenanceResponse)
	whole, err := h.state.Unscoped().Update(ctx, func(tx *store.Tx) (err error) {
		if err := scope.CheckStack(ctx, tx.Snapshot(), stack); err != nil {
			return err
		}
		who := wire.PrincipalOf(ctx).GetWho()
		if wanted == nil {
			resp.Changed, err = h.endMaintenance(tx, stack, who)
		} else {
			resp.Changed, err = h.putMaintenance(tx, proto.CloneOf(wanted), who)
		}
		return err
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	s, err := scope.View(ctx, whole)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	describeMaintenance(resp, s, stack)
	if len(resp.GetUrls()) == 0 {
		return resp, nil
	}
	resp.Warnings = append(resp.Warnings, downRouters(s)...)
	resp.UnconfirmedNodes, err = h.unconfirmedNodes(ctx, whole)
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// wantedMaintenance validates a request, and returns its record; nil if the maintenance is to end.
func wantedMaintenance(req *skepv1.SetMaintenanceRequest) (*skepv1.StackMaintenance, error) {
	switch {
	case !stackname.Valid(req.GetStack()):
		return nil, model.Invalidf("%.80q is not the name of a stack: `skep ls` lists them", req.GetStack())
	case req.GetOn():
		return maintenance.New(req)
	case len(req.GetAllow())+len(req.GetPage()) > 0:
		return nil, model.Invalidf("a page and allowed clients apply only while the maintenance is on: omit them")
	}
	return nil, nil //nolint:nilnil // there is to be no record
}

// putMaintenance completes and stores a record, and reports whether that changes anything.
func (h *Server) putMaintenance(tx *store.Tx, m *skepv1.StackMaintenance, who string) (bool, error) {
	s := tx.Snapshot()
	old, services := maintenance.Records().Get(s, m.GetStack()), maintenance.Services(s, m.GetStack())
	code, verb := "maintenance-changed", "changed"
	switch {
	case old != nil:
		m.Stack, m.Since, m.Who = old.GetStack(), old.GetSince(), old.GetWho()
	case len(services) == 0:
		return false, model.Errorf(model.NotFound, "there is no stack %s: `skep ls` lists them", m.GetStack())
	default:
		m.Stack = model.NameOf(services[0])[:len(m.GetStack())] // as its services spell it
		m.Since, m.Who = timestamppb.New(tx.Now()), who
		code, verb = "maintenance-began", "began"
	}
	if proto.Equal(old, m) {
		return false, nil
	}
	if err := maintenance.Records().Put(tx, h.random, stackname.Key(m.GetStack()), m); err != nil {
		return false, err
	}
	if err := quotas.CheckRecords(tx.Snapshot(), model.MaintenanceKind, m.GetStack(), "maintenance pages"); err != nil {
		return false, err
	}
	return true, h.noteMaintenance(tx, code, verb, m.GetStack(), who)
}

// endMaintenance removes the record of a stack, and reports whether there was one.
func (h *Server) endMaintenance(tx *store.Tx, stack, who string) (bool, error) {
	r := maintenance.Records().Resource(tx.Snapshot(), stack)
	if r == nil {
		return false, nil
	}
	if err := tx.Remove(model.Resources, r.GetId()); err != nil {
		return false, err
	}
	return true, h.noteMaintenance(tx, "maintenance-ended", "ended", cmp.Or(maintenance.Records().Decode(r).GetStack(), stack), who)
}

// noteMaintenance adds an event. One that is derived from the removal of the record would have no author.
func (h *Server) noteMaintenance(tx *store.Tx, code, verb, stack, who string) error {
	return timeline.Note(tx, h.random, []*skepv1.Event{{
		Time: timestamppb.New(tx.Now()), Type: code, Level: timeline.Info, Count: 1, Stack: stack, Who: who,
		Text: fmt.Sprintf("Maintenance of stack %s %s", stack, verb),
	}})
}

// describeMaintenance adds what the maintenance of a stack covers, and what it leaves open.
func describeMaintenance(resp *skepv1.SetMaintenanceResponse, s *store.Snapshot, stack string) {
	services := maintenance.Services(s, stack)
	resp.Maintenance, resp.Urls = maintenance.Of(s, stack), maintenance.URLs(s, services)
	warn := func(format string, args ...any) { resp.Warnings = append(resp.Warnings, fmt.Sprintf(format, args...)) }
	if resp.GetMaintenance() == nil {
		if len(services) == 0 && !resp.GetChanged() {
			warn("there is no stack %s: `skep status` names those that are in maintenance", stack)
		}
		return
	}
	resp.OpenPorts = maintenance.OpenPorts(services)
	if len(resp.GetUrls()) == 0 {
		warn("stack %s has no HTTPS route, so no client gets the page until it has one", stack)
	}
	for service := range s.ServicesOfStack(stack) {
		if routes.Labeled(service) && !slices.Contains(services, service) {
			warn("the routes of service %s stay open: it has the label of stack %s, but by its name, it is not in that stack",
				model.NameOf(service), stack)
		}
	}
	if older := maintenance.OlderRouters(s); older != "" {
		warn("%s", older)
	}
}

// downRouters warns of routing nodes that are down. Their routers may have outlived their daemons.
func downRouters(s *store.Snapshot) []string {
	var names []string
	routing := routes.Routing(routes.Settings().Get(s))
	for n := range s.Nodes() {
		if routing(n) && n.GetStatus().GetState() == api.NodeStatus_DOWN {
			names = append(names, model.NodeName(n))
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []string{"a router that still runs on a node that is down gets the change only when its daemon is back: " +
		"keep " + health.FewOf(names) + " out of DNS and load balancers"}
}

// unconfirmedNodes waits until the routers serve a state, and returns the names of the nodes that do not in time.
func (h *Server) unconfirmedNodes(ctx context.Context, s *store.Snapshot) (names []string, err error) {
	if h.ConfirmRouters == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	behind, err := h.ConfirmRouters(ctx, s.Index())
	for _, id := range behind {
		names = append(names, cmp.Or(model.NodeName(s.Node(id)), id))
	}
	slices.Sort(names)
	return names, err
}
