// Package routemap builds the configuration of the HTTPS routers from the swarm's state, and the incremental update for
// each node.
//
// A Map follows the store's events. It has a single owner, and a new leader rebuilds it. An event costs it only the
// sites that it concerns. Packages core/https/routes and core/https/certs decide what is served, and control/dispatcher
// delivers the updates.
package routemap

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
)

// Map holds the configuration of all routers. Its records are replaced when they change, never modified. It is not safe
// for concurrent use.
type Map struct {
	table        routes.Table
	services     records[*skepv1.RoutedService]          // by service ID
	certificates records[*skepv1.RouterCertificate]      // by name
	pages        records[*skepv1.MaintenancePage]        // by stack
	maintenance  map[string]*skepv1.StackMaintenance     // by stack, without their pages
	challenged   map[string]bool                         // the hosts with a pending HTTP-01 challenge
	backends     map[string][]routes.Backend             // by service ID
	routers      map[string]*skepv1.RouterSettings       // by node ID, for the nodes that run a router
	routed       map[string]map[string]*skepv1.TaskPorts // by node ID and task ID
}

// Changes is what a batch of events has changed.
type Changes struct {
	// Nodes are the IDs of the nodes that may need an update.
	Nodes map[string]bool
	// Ports are the ports at which routers connect to a service, by the IDs of the services for which they may have changed.
	Ports map[string][]uint32
}

// New builds a Map from the stored state.
func New(s *store.Snapshot) (*Map, Changes) {
	m := &Map{
		maintenance: map[string]*skepv1.StackMaintenance{}, challenged: map[string]bool{}, backends: map[string][]routes.Backend{},
		routed: map[string]map[string]*skepv1.TaskPorts{},
	}
	for r := range s.Below(model.MaintenanceKind) {
		m.putMaintenance(s, r)
	}
	return m, m.update(s, m.table.Reset(s), true)
}

// Apply applies the events that led to a snapshot.
func (m *Map) Apply(s *store.Snapshot, events []model.Event) Changes {
	affected, routers := m.table.Apply(s, events), false
	withTasks := func(t *api.Task) {
		if m.table.Site(t.GetServiceId()).Service != nil {
			affected.Services = append(affected.Services, t.GetServiceId())
		}
	}
	for _, e := range events {
		switch o := cmp.Or(e.New, e.Old).(type) {
		case *api.Task:
			withTasks(o)
		case *api.Node:
			old, _ := e.Old.(*api.Node)
			if e.Kind != model.Update || !proto.Equal(forRouting(old), forRouting(o)) {
				routers = true
				for t := range s.TasksByNode(o.GetId()) {
					withTasks(t)
				}
			} else if !slices.EqualFunc(old.GetAttachments(), o.GetAttachments(), equal) {
				routers = true
			}
		case *api.Resource:
			if o.GetKind() == model.HTTPSCertificateKind {
				affected.Hosts = append(affected.Hosts, certs.HostOf(o))
			}
			if o.GetKind() == model.MaintenanceKind {
				affected.Services = append(affected.Services, m.putMaintenance(s, o)...)
			}
			routers = routers || routes.ChangesSettings(e) || o.GetKind() == model.HTTPSAccountKind
		}
	}
	return m.update(s, affected, routers)
}

// update rebuilds the records of some services and hosts. routers is set if the settings of a router may have changed.
func (m *Map) update(s *store.Snapshot, affected routes.Affected, routers bool) Changes {
	if len(affected.Services)+len(affected.Hosts) == 0 && !routers {
		return Changes{}
	}
	c, had := Changes{Nodes: map[string]bool{}, Ports: map[string][]uint32{}}, len(m.services.byKey) > 0
	for _, id := range affected.Services {
		if _, done := c.Ports[id]; !done {
			m.putService(s, id, &c)
		}
	}
	m.toRouters(&c) // also to those that are about to stop
	if challenges := m.putCertificates(s, affected.Hosts); routers || challenges || had != (len(m.services.byKey) > 0) {
		m.putRouters(s)
		m.toRouters(&c)
	}
	return c
}

// forRouting returns the parts of a node that routing depends on, but for its attachments. Of its states, only DOWN
// matters: all nodes pass through others when the leader changes.
func forRouting(n *api.Node) *api.Node {
	status := &api.NodeStatus{Addr: n.GetStatus().GetAddr()}
	if n.GetStatus().GetState() == api.NodeStatus_DOWN {
		status.State = api.NodeStatus_DOWN
	}
	return &api.Node{Spec: n.GetSpec(), Description: n.GetDescription(), Role: n.GetRole(), Status: status}
}

// claimsOf returns the claims of those hosts that are served.
func (m *Map) claimsOf(hosts iter.Seq[string]) (claims []routes.ServedHost) {
	for host := range hosts {
		if c, served := m.table.ServedHost(host); served {
			claims = append(claims, c)
		}
	}
	return claims
}

// putCertificates rebuilds the certificates of some hosts. It reports whether their challenges may have changed.
func (m *Map) putCertificates(s *store.Snapshot, hosts []string) (challenges bool) {
	claims, served := m.claimsOf(slices.Values(hosts)), map[string]*skepv1.RouterCertificate{}
	for _, one := range certs.Served(s, claims) {
		served[one.GetName()] = one
	}
	for _, host := range hosts {
		for _, name := range certs.ServedNames(host) {
			m.certificates.put(name, served[name])
		}
		challenges = challenges || m.challenged[host]
		delete(m.challenged, host)
	}
	responses := certs.HTTPResponses(s, claims)
	for key := range responses {
		host, _, _ := strings.Cut(key, "/")
		m.challenged[host] = true
	}
	return challenges || len(responses) > 0
}

// putRouters decides which nodes run a router. One keeps running without routes while it has an address, which lasts
// until the tasks of a removed service have finished their requests. For the web UI alone, only managers run one.
func (m *Map) putRouters(s *store.Snapshot) {
	settings := routes.Settings().Get(s)
	challenges := certs.HTTPResponses(s, m.claimsOf(maps.Keys(m.challenged)))
	routers, routing := map[string]*skepv1.RouterSettings{}, routes.Routing(settings)
	for n := range s.Nodes() {
		servesUI := settings.GetUi().GetHost() != "" && n.GetRole() == api.NodeRole_MANAGER
		if links := routes.Links(n); routing(n) && (servesUI || len(m.services.byKey)+len(links) > 0) {
			routers[n.GetId()] = unchanged(m.routers[n.GetId()], &skepv1.RouterSettings{
				HttpPort: settings.GetHttpPort(), HttpsPort: settings.GetHttpsPort(), TrustedProxies: settings.GetTrustedProxies(),
				ProxyProtocol: settings.GetProxyProtocol(), Links: links,
				PublicPort: settings.GetPublicPort(), TrustedHeaders: settings.GetTrustedHeaders(), Challenges: challenges,
				UiHost: settings.GetUi().GetHost(), UiServed: servesUI,
			})
		}
	}
	m.routers = routers
}

func (m *Map) toRouters(c *Changes) {
	for id := range m.routers {
		c.Nodes[id] = true
	}
}

// putService rebuilds the records of one service, or removes them if it is no site.
func (m *Map) putService(s *store.Snapshot, id string, c *Changes) {
	for _, b := range m.backends[id] {
		node := b.Task.GetNodeId()
		if delete(m.routed[node], b.Task.GetId()); len(m.routed[node]) == 0 {
			delete(m.routed, node)
		}
		c.Nodes[node] = true
	}
	site := m.table.Site(id)
	c.Ports[id] = nil
	if len(site.Routes) == 0 {
		m.services.put(id, nil)
		delete(m.backends, id)
		return
	}
	site, m.backends[id] = routes.Backends(s, site)
	m.services.put(id, m.withMaintenance(record(site, m.backends[id]), site.Stack))
	for _, r := range site.Routes {
		if r.GetPort() != 0 {
			c.Ports[id] = append(c.Ports[id], r.GetPort())
		}
	}
	for _, b := range m.backends[id] {
		node := b.Task.GetNodeId()
		if m.routed[node] == nil {
			m.routed[node] = map[string]*skepv1.TaskPorts{}
		}
		// The container, and with it the image's configuration, exists from the state READY on.
		ask := site.NeedsPort() && b.Port == 0 && b.Task.GetStatus().GetState() >= api.TaskState_READY
		m.routed[node][b.Task.GetId()] = &skepv1.TaskPorts{Ports: b.Ports, AskExposed: ask}
		c.Nodes[node], c.Ports[id] = true, append(c.Ports[id], b.Ports...)
	}
	slices.Sort(c.Ports[id])
	c.Ports[id] = slices.Compact(c.Ports[id])
}

func record(site routes.Site, backends []routes.Backend) *skepv1.RoutedService {
	r := &skepv1.RoutedService{
		Id: site.Service.GetId(), Name: site.Name(), Routes: site.Routes, Redirects: site.Redirects, Backend: site.Backend,
		Strip: site.Strip, Authenticate: site.Users != "", Users: site.Passwords,
		AllowPaths: site.AllowPaths, UsersPaths: site.UsersPaths, HidePassword: site.HidePassword, PassPreflight: site.PassPreflight,
	}
	policy, _ := autoscale.Of(site.Service.GetSpec())
	r.OnDemand = policy.OnDemand()
	for _, p := range site.Allow {
		r.Allow = append(r.Allow, p.String())
	}
	if site.Timeout > 0 {
		r.Timeout = durationpb.New(site.Timeout)
	}
	addOptions(r, site)
	weight := weights(site.Service, backends)
	for _, b := range backends {
		if b.Ready {
			r.Tasks = append(r.Tasks, &skepv1.RoutedTask{
				Id: b.Task.GetId(), Name: model.TaskName(b.Task), NetworkId: b.NetworkID, Address: b.Address, Port: b.Port,
				Weight: weight[workload.IsCanary(b.Task)], SpecVersion: b.Task.GetSpecVersion().GetIndex(),
			})
		}
	}
	return r
}

// addOptions sets the options of a route.
func addOptions(r *skepv1.RoutedService, site routes.Site) {
	r.Headers, r.Compress, r.Sticky = site.Headers, site.Compress, site.Sticky
	if a := site.Auth; a.Enabled() {
		r.Auth = &skepv1.ForwardAuth{Host: a.Host, Path: a.Path, Query: a.Query, Headers: a.Headers, Paths: a.Paths}
		r.Tenant = site.Tenant
		// The router of an outdated worker then refuses all paths: on unguarded ones, it would pass on forged identity headers.
		r.Authenticate = true
	}
	if site.AuthServer {
		r.AuthServer, r.Tenant, r.SessionCookies = true, site.Tenant, site.SessionCookies
	}
	if limit := site.RateLimit; limit.Requests > 0 {
		r.RateLimit = &skepv1.RateLimit{Requests: limit.Requests, Period: durationpb.New(limit.Period), Paths: limit.Paths}
	}
	if site.DownloadPause > 0 {
		r.DownloadPause = durationpb.New(site.DownloadPause)
	}
}

// weights returns the weights of canaries (true) and of the other tasks that give the canaries their share of the
// requests. It returns nil if all tasks are equal.
func weights(service *api.Service, backends []routes.Backend) map[bool]uint32 {
	canary, _ := workload.CanaryOf(service.GetSpec().GetAnnotations())
	if canary.Share == 0 {
		return nil
	}
	ready := map[bool]uint32{}
	for _, b := range backends {
		if b.Ready {
			ready[workload.IsCanary(b.Task)]++
		}
	}
	if len(ready) < 2 {
		return nil
	}
	return map[bool]uint32{true: uint32(canary.Share) * ready[false], false: uint32(100-canary.Share) * ready[true]}
}

func equal[T proto.Message](a, b T) bool { return proto.Equal(a, b) }

// RoutingNodes returns the IDs of the nodes that run a router.
func (m *Map) RoutingNodes() iter.Seq[string] { return maps.Keys(m.routers) }

// Unserved reports whether a service has routes, but no task that takes their requests.
func (m *Map) Unserved(serviceID string) bool {
	r := m.services.byKey[serviceID]
	return r != nil && len(r.GetTasks())+len(r.GetMaintenance().GetTasks()) == 0
}

// Sent tracks the records sent to one node. The zero value means that nothing was sent.
type Sent struct {
	started      bool
	settings     *skepv1.RouterSettings
	services     sentRecords[*skepv1.RoutedService]
	certificates sentRecords[*skepv1.RouterCertificate]
	pages        sentRecords[*skepv1.MaintenancePage]
	routed       map[string]*skepv1.TaskPorts
}

// Append adds to u what a node has not been sent yet, and records it in sent.
func (m *Map) Append(u *skepv1.NetworkUpdate, nodeID string, sent *Sent) {
	if routed := m.routed[nodeID]; !maps.EqualFunc(routed, sent.routed, equal) {
		sent.routed = maps.Clone(routed)
		u.Routed = &skepv1.RoutedPorts{Tasks: sent.routed}
	}
	settings := m.routers[nodeID]
	r := &skepv1.RouterUpdate{Complete: !sent.started || (settings == nil) != (sent.settings == nil)}
	if r.GetComplete() {
		*sent = Sent{started: true, routed: sent.routed}
	}
	if settings != nil {
		if settings != sent.settings {
			r.Settings, sent.settings = settings, settings
		}
		r.Services, r.RemovedServices = m.services.since(&sent.services)
		r.Certificates, r.RemovedCertificates = m.certificates.since(&sent.certificates)
		r.Pages, r.RemovedPages = m.pages.since(&sent.pages)
	}
	if proto.Size(r) > 0 {
		u.Router = r
	}
}
