package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/maintenance"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
)

// routeProblems reports routes that are not served or have no task to send requests to, and routers that do not work.
func routeProblems(e *evaluation) []*skepv1.Problem {
	settings := routes.Settings().Get(e.State)
	if settings == nil {
		return nil
	}
	var refused, empty, deaf, failing, noServer, badServer Groups
	commands, lostNode, closed := make(map[string]string, len(e.sites)), map[string]string{}, e.closedPorts()
	for _, site := range e.sites {
		name, changed := site.Name(), timeOf(site.Service.GetMeta().GetUpdatedAt())
		commands[name] = "skep https ls"
		for _, f := range faultTexts(settings, site) {
			refused.Add(f, name, changed)
		}
		if len(site.Routes) == 0 || !settings.GetEnabled() {
			continue
		}
		commands[name] = "skep explain " + routes.URL(settings, site.Routes[0])
		v := e.service(site.Service)
		// Its visitors then need neither a task nor a sign-in.
		inMaintenance := func() bool { return maintenance.IsOn(e.State, site.Stack) }
		lacksTask := v.GetRunning() == 0 && !autoscale.Asleep(site.Service) && !inMaintenance()
		if since := cmp.Or(timeOf(v.GetShortSince()), changed); lacksTask && e.lasted(since, Grace) {
			empty.Add(routes.URL(settings, site.Routes[0])+" has no ready task and responds with 503: "+noTaskText(v), name, since)
			lostNode[name] = v.down.GetId()
		}
		switch f := e.authFault(site); {
		case f.text == "" || inMaintenance() || !e.lasted(f.since, Grace):
		case f.missing:
			noServer.Add(f.text, name, time.Time{}) // the state does not record when the server was removed
		default:
			badServer.Add(f.text, name, f.since)
		}
		for _, f := range e.failingRoutes(site.Service) {
			failing.Add(e.failingText(f), name, timeOf(f.GetSince()))
		}
		for _, f := range closed[v.GetId()] {
			if since := timeOf(f.GetSince()); e.lasted(since, Grace) {
				deaf.Add(e.faultText(f), name, since)
			}
		}
	}
	describe := func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{Text: subject("service", names) + ": " + text, Command: commands[names[0]]}
	}
	return slices.Concat(
		refused.Problems(Type{problemcode.RouteNotServed, Outage, OfServices}, describe),
		empty.Problems(Type{problemcode.RouteWithoutTask, Outage, OfServices}, func(text string, names []string) *skepv1.Problem {
			p := describe(text, names)
			e.needs[p] = lostNode[names[0]]
			return p
		}),
		noServer.Problems(Type{problemcode.RouteAuthMissing, Outage, OfServices}, describe),
		badServer.Problems(Type{problemcode.RouteAuthFailing, Outage, OfServices}, describe),
		deaf.Problems(Type{problemcode.RoutePortClosed, Outage, OfServices}, describe),
		failing.Problems(Type{problemcode.RouteFailing, Outage, OfServices}, func(text string, names []string) *skepv1.Problem {
			return &skepv1.Problem{Text: subject("service", names) + ": " + text, Command: "skep logs --https " + names[0]}
		}))
}

// closedPorts returns the faults of the tasks that do not listen at the port of their route, by service ID.
func (e *evaluation) closedPorts() map[string][]*skepv1.TaskFault {
	closed := map[string][]*skepv1.TaskFault{}
	for t, f := range e.taskFaults() {
		if f.GetKind() == skepv1.TaskFault_KIND_NOT_LISTENING {
			closed[t.GetServiceId()] = append(closed[t.GetServiceId()], f)
		}
	}
	return closed
}

// ClosedPort says why a running task of a service does not get the requests of its route, or returns "".
func ClosedPort(in Input, serviceID string) string {
	for t := range in.State.TasksByService(serviceID) {
		if !wanted(t) || t.GetStatus().GetState() != api.TaskState_RUNNING {
			continue
		}
		for _, f := range in.Observed.GetReports()[t.GetNodeId()].GetTasks() {
			if f.GetTaskId() == t.GetId() && f.GetKind() == skepv1.TaskFault_KIND_NOT_LISTENING {
				return closedPortText(f)
			}
		}
	}
	return ""
}

func closedPortText(f *skepv1.TaskFault) string {
	return "the router responds with 502, because the task does not listen at " + f.GetDetail() +
		". The program must listen at 0.0.0.0, at the port in the label skep.https (HOST=PORT)"
}

// failingRoutes returns the routes of a service whose responses are mostly 5xx, unless the service opts out.
func (e *evaluation) failingRoutes(service *api.Service) []*skepv1.FailingRoute {
	return slices.DeleteFunc(slices.Clone(e.Observed.GetFailingRoutes()), func(f *skepv1.FailingRoute) bool {
		return f.GetServiceId() != service.GetId() || routes.OnErrors(routes.Settings().Get(e.State), service) == routes.IgnoreErrors
	})
}

func (e *evaluation) failingText(f *skepv1.FailingRoute) string {
	host, _, _ := strings.Cut(f.GetRoute(), "/")
	url := routes.URL(routes.Settings().Get(e.State), &skepv1.Route{Host: host, Path: f.GetRoute()[len(host):]})
	return fmt.Sprintf("%s mostly fails: %d of its last %d responses had a status 5xx", url, f.GetFailures(), f.GetResponses())
}

// failingNotes describes the routes of a service that mostly fail, or only the one with an address if that is not "".
func (e *evaluation) failingNotes(service *api.Service, address string) (notes []string) {
	for _, f := range e.failingRoutes(service) {
		if address == "" || f.GetRoute() == address {
			notes = append(notes, e.failingText(f)+"; `skep logs --https "+model.NameOf(service)+"` lists them")
		}
	}
	return notes
}

// faultTexts returns why the routers do not serve a site as its labels ask.
func faultTexts(settings *skepv1.HTTPSSettings, site routes.Site) []string {
	if !settings.GetEnabled() {
		return []string{"its routes are not served, because HTTPS is disabled: run `skep https enable`, or remove the label " + routes.Label}
	}
	var list []string
	for _, f := range site.Faults {
		list = append(list, f.Err.Error())
	}
	return slices.Compact(list)
}

func noTaskText(v *service) string {
	if v.GetDesired() > 0 {
		return "the service " + v.counts()
	}
	return "the service is not meant to run any. Scale it up, or remove the label " + routes.Label
}

// routerProblems reports routing nodes that are ready but do not serve all sites, and the lack of any routing node.
func routerProblems(e *evaluation) []*skepv1.Problem {
	settings := routes.Settings().Get(e.State)
	if !settings.GetEnabled() {
		return nil
	}
	sites := e.servedSites()
	var nodes []*api.Node
	switch {
	case len(sites) > 0:
		nodes = e.routingNodes(settings)
	case settings.GetUi() != nil && !e.State.Scoped():
		nodes = routes.RoutingManagers(e.State)
	}
	if len(nodes) == 0 && len(sites) > 0 {
		return withCommand("skep https ls", noRouter(settings))
	}
	var failed Groups
	networks := e.siteNetworks(sites)
	for _, n := range nodes {
		if text, since := e.routerFault(n, networks); text != "" && e.nodeHealth(n) != Unknown && !isDown(n) && e.lasted(since, Grace) {
			failed.Add(text, model.NodeName(n), since)
		}
	}
	return failed.Problems(Type{problemcode.RouterError, Impaired, OfNodes}, func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{Text: "the HTTPS router on " + subject("node", names) + " " + text, Command: "skep https ls"}
	})
}

func noRouter(settings *skepv1.HTTPSSettings) []*skepv1.Problem {
	detail := "install the program skep-router beside skep, and restart the daemon"
	if c := settings.GetConstraints(); len(c) > 0 {
		detail = "none that has the router matches " + strings.Join(c, ", ") +
			". Label a node, or run `skep https enable` with another --constraint"
	}
	return Type{problemcode.RouterMissing, Outage, OfSwarm}.Plain("no node serves the HTTPS routes", detail)
}

func (e *evaluation) routingNodes(settings *skepv1.HTTPSSettings) []*api.Node {
	routing := routes.Routing(settings)
	return slices.DeleteFunc(slices.Collect(e.State.Whole().Nodes()), func(n *api.Node) bool { return !routing(n) })
}

// siteNetwork is a network in which routers need an address, and the first service that they reach through it.
type siteNetwork struct {
	network *api.Network
	service *api.Service
}

func (e *evaluation) siteNetworks(sites []routes.Site) (list []siteNetwork) {
	seen := map[*api.Network]bool{}
	for _, site := range sites {
		if network := routes.NetworkOf(e.State, site.Service); !seen[network] {
			list, seen[network] = append(list, siteNetwork{network, site.Service}), true
		}
	}
	return list
}

// servedSites returns the sites that have a route. They must not be modified.
func (e *evaluation) servedSites() []routes.Site {
	lacksRoutes := func(s routes.Site) bool { return len(s.Routes) == 0 }
	if !slices.ContainsFunc(e.sites, lacksRoutes) {
		return e.sites
	}
	return slices.DeleteFunc(slices.Clone(e.sites), lacksRoutes)
}

// routerFault returns why the router on a node does not serve every network, as a phrase to follow its name, and since
// when. It returns "" if the router does.
func (e *evaluation) routerFault(n *api.Node, networks []siteNetwork) (text string, since time.Time) {
	if report := e.Observed.GetReports()[n.GetId()]; report.GetRouterError() != "" {
		text = "has a fault: " + report.GetRouterError()
		if e.State.Scoped() { // the error may name another team's network
			text = "has a fault, which `skep status` shows to an admin"
		}
		return text, timeOf(report.GetRouterErrorSince())
	}
	linked := map[string]bool{}
	for _, l := range routes.Links(n) {
		linked[l.GetNetworkId()] = true
	}
	for _, needed := range networks {
		if !linked[needed.network.GetId()] {
			return fmt.Sprintf("has no address in network %s: the network needs a free one for each routing node, so give it a larger subnet "+
					"or route on fewer nodes with `skep https enable --constraint`", model.NameOf(needed.network)),
				later(timeOf(n.GetMeta().GetUpdatedAt()), timeOf(needed.service.GetMeta().GetUpdatedAt()))
		}
	}
	return "", time.Time{}
}
