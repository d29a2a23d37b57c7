package routes

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Table has the results of Sites and ServedHosts for a swarm, and follows its events. A change of a service costs only the
// evaluation of those that share a host with it. The table is empty while HTTPS is disabled. It is not safe for
// concurrent use.
type Table struct {
	enabled bool
	sites   map[string]Site       // by service ID
	served  map[string]ServedHost // by host
	ui      ServedHost            // zero unless the web UI is served
}

// Affected lists the IDs of the services whose sites may have changed, and the hosts whose claims may have.
type Affected struct{ Services, Hosts []string }

// Site returns the site of a service. It is the zero value if there is none.
func (t *Table) Site(serviceID string) Site { return t.sites[serviceID] }

// ServedHost returns a host, if it is served.
func (t *Table) ServedHost(host string) (ServedHost, bool) {
	if t.ui.UI && host == t.ui.Host {
		return t.ui, true
	}
	c, ok := t.served[host]
	return c, ok
}

// Reset evaluates all services. A zero Table needs it first.
func (t *Table) Reset(s *store.Snapshot) Affected {
	services, hosts := slices.Collect(maps.Keys(t.sites)), slices.Collect(maps.Keys(t.served))
	settings, formerUI := Settings().Get(s), t.ui
	t.enabled, t.sites, t.served = settings.GetEnabled(), map[string]Site{}, map[string]ServedHost{}
	t.ui, _ = ServedUI(settings)
	for _, c := range []ServedHost{formerUI, t.ui} {
		if c.UI {
			hosts = append(hosts, c.Host)
		}
	}
	if t.enabled {
		t.put(s, labeled(s))
	}
	return Affected{sorted(slices.AppendSeq(services, maps.Keys(t.sites))), sorted(slices.AppendSeq(hosts, maps.Keys(t.served)))}
}

// Apply applies the events that led to a snapshot.
func (t *Table) Apply(s *store.Snapshot, events []model.Event) Affected {
	switch {
	case slices.ContainsFunc(events, ChangesSettings), t.enabled && slices.ContainsFunc(events, changesAllSites):
		return t.Reset(s)
	case !t.enabled:
		return Affected{}
	}
	var ids, hosts []string
	var services []*api.Service
	for _, id := range sorted(changedServices(s, events)) {
		known, service := t.sites[id].Service, s.Service(id)
		if Labeled(service) {
			services = append(services, service)
		} else if known == nil {
			continue
		}
		ids, hosts = append(ids, id), append(append(hosts, hostsOf(known)...), hostsOf(service)...)
		delete(t.sites, id)
	}
	others, hosts := sharing(s, hosts)
	for _, host := range hosts {
		delete(t.served, host)
	}
	for _, v := range others {
		ids = append(ids, v.GetId())
	}
	t.put(s, store.SortByID(append(services, others...)))
	return Affected{sorted(ids), hosts}
}

func (t *Table) put(s *store.Snapshot, services []*api.Service) {
	sites := evaluateAll(s, services)
	for _, site := range sites {
		t.sites[site.Service.GetId()] = site
	}
	for _, c := range ServedHostsOf(s, sites) {
		t.served[c.Host] = c
	}
}

// ChangesSettings reports whether an event changes the record that Settings declares.
func ChangesSettings(e model.Event) bool {
	r, _ := cmp.Or(e.New, e.Old).(*api.Resource)
	return r.GetKind() == model.HTTPSKind
}

// changesAllSites reports whether an event changes owners, grants, or a network that services may be using.
func changesAllSites(e model.Event) bool {
	old, _ := e.Old.(*api.Network)
	updated, _ := e.New.(*api.Network)
	return teams.Concerns(e) || old != nil && !proto.Equal(old.GetSpec(), updated.GetSpec())
}

// changedServices returns the IDs of the services that events change, or whose labels may name a secret that they change.
func changedServices(s *store.Snapshot, events []model.Event) (ids []string) {
	var secrets []string
	for _, e := range events {
		if e.Table == model.Services {
			ids = append(ids, e.ID())
		}
		if e.Table == model.Secrets {
			secrets = append(secrets, strings.ToLower(model.NameOf(e.Old)), strings.ToLower(model.NameOf(e.New)))
		}
	}
	for _, label := range []string{UsersLabel, CertificateLabel} {
		if len(secrets) == 0 {
			break
		}
		for _, v := range s.ServicesWithLabel(label) {
			written := strings.ToLower(strings.TrimSpace(v.GetSpec().GetAnnotations().GetLabels()[label]))
			if slices.ContainsFunc(secrets, func(name string) bool { return strings.HasSuffix(name, written) }) {
				ids = append(ids, v.GetId())
			}
		}
	}
	return ids
}

func sorted(list []string) []string {
	slices.Sort(list)
	return slices.Compact(list)
}
