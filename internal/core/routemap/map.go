// Package routemap builds the configuration of the HTTPS routers from the swarm's state, and the incremental update for
// each node.
//
// A Map follows the store's events. It has a single owner, and a new leader rebuilds it. While HTTPS is disabled, an
// event costs it one comparison. Packages core/routes and core/certs decide what is served, and control/dispatcher
// delivers the updates.
package routemap

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/autoscale"
	"github.com/skep-dev/skep/internal/core/certs"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/routes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/timeline"
)

// Map holds the configuration of all routers. Its records are replaced when they change, never modified. It is not safe
// for concurrent use.
type Map struct {
	enabled      bool
	sites        map[string]routes.Site                  // by service ID
	services     map[string]*skepv1.RoutedService        // by service ID
	backends     map[string][]routes.Backend             // by service ID
	certificates map[string]*skepv1.RouterCertificate    // by name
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
		services: map[string]*skepv1.RoutedService{}, backends: map[string][]routes.Backend{},
		routed: map[string]map[string]*skepv1.TaskPorts{},
	}
	return m, m.rebuild(s)
}

// Apply applies the events that led to a snapshot.
func (m *Map) Apply(s *store.Snapshot, events []model.Event) Changes {
	if slices.ContainsFunc(events, m.reshapes) {
		return m.rebuild(s)
	}
	var c Changes
	for _, e := range events {
		for _, o := range []model.Object{e.Old, e.New} {
			t, _ := o.(*api.Task)
			_, done := c.Ports[t.GetServiceId()]
			if _, routed := m.sites[t.GetServiceId()]; routed && !done {
				m.putService(s, t.GetServiceId(), &c)
			}
		}
	}
	return c
}

// reshapes reports whether an event may change more than the tasks of a site.
func (m *Map) reshapes(e model.Event) bool {
	if r, ok := e.New.(*api.Resource); !m.enabled {
		return ok && r.GetKind() == model.HTTPSKind
	}
	switch e.Table { //nolint:exhaustive // the others do not concern routers
	case model.Services:
		old, _ := e.Old.(*api.Service)
		updated, _ := e.New.(*api.Service)
		return routes.Labeled(old) || routes.Labeled(updated)
	case model.Nodes:
		old, _ := e.Old.(*api.Node)
		updated, _ := e.New.(*api.Node)
		return old == nil || updated == nil || !proto.Equal(forRouting(old), forRouting(updated))
	case model.Resources:
		return !timeline.Concerns(e) // which a busy swarm writes every second
	case model.Networks, model.Secrets:
		return true
	}
	return false
}

// forRouting returns the parts of a node that routing depends on. Of its states, only DOWN matters: all nodes pass
// through others when the leader changes.
func forRouting(n *api.Node) *api.Node {
	status := &api.NodeStatus{Addr: n.GetStatus().GetAddr()}
	if n.GetStatus().GetState() == api.NodeStatus_DOWN {
		status.State = api.NodeStatus_DOWN
	}
	return &api.Node{Spec: n.GetSpec(), Description: n.GetDescription(), Role: n.GetRole(), Attachments: n.GetAttachments(), Status: status}
}

func (m *Map) rebuild(s *store.Snapshot) Changes {
	c := Changes{Nodes: map[string]bool{}}
	settings := routes.Settings().Get(s)
	var sites []routes.Site
	if m.enabled = settings.GetEnabled(); m.enabled {
		sites = routes.Sites(s)
	}
	m.sites = map[string]routes.Site{}
	for _, site := range sites {
		m.sites[site.Service.GetId()] = site
	}
	for id := range m.backends {
		if _, kept := m.sites[id]; !kept {
			m.putService(s, id, &c)
		}
	}
	for id := range m.sites {
		m.putService(s, id, &c)
	}
	claims := routes.ClaimsOf(s, sites)
	certificates := map[string]*skepv1.RouterCertificate{}
	for _, one := range certs.Served(s, claims) {
		certificates[one.GetName()] = unchanged(m.certificates[one.GetName()], one)
	}
	m.certificates = certificates
	m.toRouters(&c) // also to those that are about to stop
	m.putRouters(s, settings, claims)
	m.toRouters(&c)
	return c
}

// putRouters decides which nodes run a router. One keeps running without routes while it has an address, which lasts
// until the tasks of a removed service have finished their requests.
func (m *Map) putRouters(s *store.Snapshot, settings *skepv1.HTTPSSettings, claims []routes.Claim) {
	challenges, thumbprint := certs.HTTPResponses(s, claims)
	routers, routing := map[string]*skepv1.RouterSettings{}, routes.Routing(settings)
	for n := range s.Nodes() {
		if links := routes.Links(n); routing(n) && len(m.services)+len(links) > 0 {
			routers[n.GetId()] = unchanged(m.routers[n.GetId()], &skepv1.RouterSettings{
				HttpPort: settings.GetHttpPort(), HttpsPort: settings.GetHttpsPort(), TrustedProxies: settings.GetTrustedProxies(),
				ProxyProtocol: settings.GetProxyProtocol(), AcmeThumbprint: thumbprint, Links: links,
				PublicPort: settings.GetPublicPort(), TrustedHeaders: settings.GetTrustedHeaders(), Challenges: challenges,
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
	if c.Ports == nil {
		c.Ports = map[string][]uint32{}
	}
	if c.Nodes == nil {
		c.Nodes = map[string]bool{}
	}
	for _, b := range m.backends[id] {
		node := b.Task.GetNodeId()
		if delete(m.routed[node], b.Task.GetId()); len(m.routed[node]) == 0 {
			delete(m.routed, node)
		}
		c.Nodes[node] = true
	}
	m.toRouters(c)
	site := m.sites[id]
	if c.Ports[id] = nil; len(site.Routes) == 0 {
		delete(m.services, id)
		delete(m.backends, id)
		return
	}
	site, m.backends[id] = routes.Backends(s, site)
	m.services[id] = unchanged(m.services[id], record(site, m.backends[id]))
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
	weight := weights(site.Service, backends)
	for _, b := range backends {
		if b.Ready {
			r.Tasks = append(r.Tasks, &skepv1.RoutedTask{
				Id: b.Task.GetId(), Name: model.TaskName(b.Task), NetworkId: b.NetworkID, Address: b.Address, Port: b.Port,
				Weight: weight[model.IsCanary(b.Task)], SpecVersion: b.Task.GetSpecVersion().GetIndex(),
			})
		}
	}
	return r
}

// weights returns the weights of canaries (true) and of the other tasks that give the canaries their share of the
// requests. It returns nil if all tasks are equal.
func weights(service *api.Service, backends []routes.Backend) map[bool]uint32 {
	canary, _ := model.CanaryOf(service.GetSpec().GetAnnotations())
	if canary.Share == 0 {
		return nil
	}
	ready := map[bool]uint32{}
	for _, b := range backends {
		if b.Ready {
			ready[model.IsCanary(b.Task)]++
		}
	}
	if len(ready) < 2 {
		return nil
	}
	return map[bool]uint32{true: uint32(canary.Share) * ready[false], false: uint32(100-canary.Share) * ready[true]}
}

// unchanged returns old if next equals it, so that updates can compare records by identity.
func unchanged[T proto.Message](old, next T) T {
	if proto.Equal(old, next) {
		return old
	}
	return next
}

// Routes reports whether a node runs a router.
func (m *Map) Routes(nodeID string) bool { return m.routers[nodeID] != nil }

// Sent tracks the records sent to one node. The zero value means that nothing was sent.
type Sent struct {
	started      bool
	settings     *skepv1.RouterSettings
	services     map[string]*skepv1.RoutedService
	certificates map[string]*skepv1.RouterCertificate
	routed       map[string]*skepv1.TaskPorts
}

// Append adds to u what a node has not been sent yet, and records it in sent.
func (m *Map) Append(u *skepv1.NetworkUpdate, nodeID string, sent *Sent) {
	if routed := m.routed[nodeID]; !maps.EqualFunc(routed, sent.routed, func(a, b *skepv1.TaskPorts) bool { return proto.Equal(a, b) }) {
		sent.routed = maps.Clone(routed)
		u.Routed = &skepv1.RoutedPorts{Tasks: sent.routed}
	}
	settings := m.routers[nodeID]
	r := &skepv1.RouterUpdate{Complete: !sent.started || (settings == nil) != (sent.settings == nil)}
	if r.GetComplete() {
		sent.started, sent.settings, sent.services, sent.certificates = true, nil, nil, nil
	}
	if settings != nil {
		if settings != sent.settings {
			r.Settings, sent.settings = settings, settings
		}
		r.Services, r.RemovedServices = difference(m.services, &sent.services)
		r.Certificates, r.RemovedCertificates = difference(m.certificates, &sent.certificates)
	}
	if proto.Size(r) > 0 {
		u.Router = r
	}
}

// difference returns the records that differ from those that were sent and the keys that are gone, both sorted by key,
// and then records the current ones as sent.
func difference[T comparable](current map[string]T, sent *map[string]T) (changed []T, removed []string) {
	if maps.Equal(current, *sent) {
		return nil, nil
	}
	for _, key := range slices.Sorted(maps.Keys(current)) {
		if current[key] != (*sent)[key] {
			changed = append(changed, current[key])
		}
	}
	for _, key := range slices.Sorted(maps.Keys(*sent)) {
		if _, kept := current[key]; !kept {
			removed = append(removed, key)
		}
	}
	*sent = maps.Clone(current)
	return changed, removed
}
