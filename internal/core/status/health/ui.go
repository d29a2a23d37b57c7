package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/store"
)

// uiProblems reports what keeps browsers from the web UI at its name. The name is in no scope.
func uiProblems(e *evaluation) []*skepv1.Problem {
	if e.State.Scoped() {
		return nil
	}
	return withCommand("skep ui serve", slices.Concat(uiOffline(e.State), uiAtWorkers(e.State), e.uiCertificateProblems()))
}

// UIFaults describes why the web UI is not served at its name, or not only by managers.
func UIFaults(s *store.Snapshot) []string { return texts(append(uiOffline(s), uiAtWorkers(s)...)) }

func uiOffline(s *store.Snapshot) []*skepv1.Problem {
	settings := routes.Settings().Get(s)
	if settings.GetUi() == nil || len(routes.RoutingManagers(s)) > 0 {
		return nil
	}
	return Type{problemcode.UINotServed, Impaired, OfSwarm}.Plain("the web UI at "+settings.GetUi().GetHost()+" is offline",
		NoRoutingManager(settings))
}

// NoRoutingManager returns the cause and the remedy for a swarm in which no manager runs a router.
func NoRoutingManager(settings *skepv1.HTTPSSettings) string {
	if c := settings.GetConstraints(); len(c) > 0 {
		return "no manager that has the router matches " + strings.Join(c, ", ") +
			". Label a manager, or run `skep https enable` with another --constraint"
	}
	return "no manager has the router. Install the program skep-router beside skep on the managers, and restart their daemons"
}

// uiAtWorkers compares the leader's last lookup of the name with the addresses of the workers.
func uiAtWorkers(s *store.Snapshot) []*skepv1.Problem {
	c, served := routes.ServedUI(routes.Settings().Get(s))
	if !served {
		return nil
	}
	addresses := slices.Clone(certs.Read(s, c).Record.GetLookup().GetAddresses())
	for _, n := range routes.RoutingManagers(s) { // nodes behind NAT may share an address
		addresses = slices.DeleteFunc(addresses, func(a string) bool { return a == n.GetStatus().GetAddr() })
	}
	var workers []string
	for n := range s.Nodes() {
		if addr := n.GetStatus().GetAddr(); n.GetRole() != api.NodeRole_MANAGER && slices.Contains(addresses, addr) {
			workers = append(workers, fmt.Sprintf("%s (%s)", model.NodeName(n), addr))
		}
	}
	if len(workers) == 0 {
		return nil
	}
	return Type{problemcode.UIAddress, Impaired, OfSwarm}.Plain(c.Host+", the name of the web UI, resolves to "+listed("worker", workers),
		"workers refuse it, and could obtain a certificate for it. Point its DNS records only at managers")
}

func (e *evaluation) uiCertificateProblems() []*skepv1.Problem {
	c, served := routes.ServedUI(routes.Settings().Get(e.State))
	if !served {
		return nil
	}
	e.validUntil = model.Earlier(e.validUntil, e.now.Add(time.Minute)) // certificates expire, and notes count down
	v := certs.Read(e.State, c)
	status, name := v.Status(e.State, e.now), "the web UI at "+c.Host
	notes := strings.Join(status.GetNotes(), "; ")
	switch status.GetState() {
	case certs.Waiting, certs.Failed, certs.Expired:
		return Type{problemcode.CertificateMissing, Impaired, OfSwarm}.Plain(name+" has no valid certificate", notes)
	case certs.RenewalFailed:
		return Type{problemcode.CertificateRenewalFailed, Soon, OfSwarm}.Plain("the certificate of "+name+" cannot be renewed", notes)
	case certs.Valid:
		if flaws := v.Flaws(); len(flaws) > 0 && status.GetSource() == certs.ACME {
			return Type{problemcode.CertificateSetup, Impaired, OfSwarm}.Plain(name+" may be unreachable", strings.Join(flaws, "; "))
		}
	}
	return nil
}

// uiRoute describes the name of the web UI as a route without a service, whose tasks are the routing managers. It
// returns nil if the name is not served, and for a scope.
func (e *evaluation) uiRoute() *skepv1.RouteInfo {
	c, served := routes.ServedUI(routes.Settings().Get(e.State))
	if !served || e.State.Scoped() {
		return nil
	}
	info := &skepv1.RouteInfo{Host: c.Host, Certificate: certs.Status(e.State, c, e.now)}
	for _, n := range routes.RoutingManagers(e.State) {
		info.Desired++
		if !isDown(n) && e.Observed.GetReports()[n.GetId()].GetRouterError() == "" {
			info.Ready++
		}
	}
	return info
}

// explainUI is ExplainRoute for the result of uiRoute.
func (e *evaluation) explainUI(info *skepv1.RouteInfo) *skepv1.ExplainRouteResponse {
	c := info.GetCertificate()
	return &skepv1.ExplainRouteResponse{
		Route: info, ServingNodes: uint32(info.GetReady()), RoutingNodes: uint32(info.GetDesired()),
		Working: info.GetReady() > 0 && c.GetNotAfter() != nil && c.GetState() != certs.Expired,
		Notes: slices.Concat(UIFaults(e.State), c.GetNotes(),
			[]string{"only managers serve this name: `skep ui serve` shows their addresses and the settings"}),
	}
}
