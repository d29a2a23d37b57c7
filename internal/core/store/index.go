package store

import (
	"iter"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/https/hostname"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// This file finds the few records that concern one change without a scan of their table.

// The keys of the index. Those that end with a space are followed by a value.
const (
	stackKey     = "stack "
	labelKey     = "label "
	hostKey      = "host "
	networkKey   = "network "
	publishedKey = "published"
	ingressKey   = "ingress"
	closedKey    = "closed"
)

// keysOf returns the keys under which a record is indexed. The record may be nil.
func keysOf(o model.Object) (keys []string) {
	a := model.AnnotationsOf(o)
	if t, ok := o.(*api.Task); ok {
		a = t.GetServiceAnnotations()
	}
	if stack := stackname.FromLabel(a); stack != "" {
		keys = append(keys, stackKey+stackname.Key(stack))
	}
	switch o := o.(type) {
	case *api.Service:
		for label := range a.GetLabels() {
			if strings.HasPrefix(label, "skep.") {
				keys = append(keys, labelKey+label)
			}
		}
		for _, host := range hostname.InLabels(a.GetLabels()) {
			keys = append(keys, hostKey+host)
		}
		keys = append(keys, networkKeys(o)...)
	case *api.Task:
		for _, attachment := range o.GetNetworks() {
			if len(attachment.GetAddresses()) > 0 && !netspec.AddressesReleased(o) && netspec.Shared(attachment.GetNetwork()) {
				keys = append(keys, sharedNetworkKey(attachment.GetNetwork().GetId(), a.GetName()))
			}
		}
	case *api.Network:
		if model.Ingress(o) {
			keys = append(keys, ingressKey)
		}
		if netspec.Closed(o) {
			keys = append(keys, closedKey)
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// sharedNetworkKey returns the key of the tasks that a service, given by name, has in a shared network.
func sharedNetworkKey(networkID, service string) string {
	return networkKey + networkID + " " + strings.ToLower(service)
}

// networkKeys returns the keys that ServicesOnNetwork looks up.
func networkKeys(service *api.Service) (keys []string) {
	for _, spec := range []*api.ServiceSpec{service.GetSpec(), service.GetPreviousSpec()} {
		for _, a := range model.NetworksOf(spec) {
			keys = append(keys, networkKey+a.GetTarget())
		}
		if model.PublishesIngress(spec) {
			keys = append(keys, publishedKey)
		}
	}
	for _, vip := range service.GetEndpoint().GetVirtualIps() {
		keys = append(keys, networkKey+vip.GetNetworkId())
	}
	return keys
}

// reindex updates the index of a table for a record that has changed. Either version may be nil.
func (s *Snapshot) reindex(table model.Table, old, updated model.Object) {
	before, after := keysOf(old), keysOf(updated)
	if slices.Equal(before, after) {
		return
	}
	for _, key := range before {
		s.keys[table].remove(s.self, key+"\x00"+old.GetId())
	}
	for _, key := range after {
		s.keys[table].set(s.self, key+"\x00"+updated.GetId(), updated.GetId())
	}
}

// lookup yields the records of a table that have a key with a prefix, in the order of the index.
func lookup[T model.Object](s *Snapshot, table model.Table, prefix string) iter.Seq[T] {
	return func(yield func(T) bool) {
		s.keys[table].ascend(prefix, func(key, id string) bool {
			if !strings.HasPrefix(key, prefix) {
				return false
			}
			o, visible := s.Get(table, id).(T)
			return !visible || yield(o)
		})
	}
}

func withKey[T model.Object](s *Snapshot, table model.Table, key string) iter.Seq[T] {
	return lookup[T](s, table, key+"\x00")
}

// OfStack yields the services, networks, secrets or configs whose label names a stack, ignoring case, in the order of
// their IDs. It yields nothing for "".
func (s *Snapshot) OfStack(table model.Table, stack string) iter.Seq[model.Object] {
	return withKey[model.Object](s, table, stackKey+stackname.Key(stack))
}

// ServicesOfStack is OfStack for services.
func (s *Snapshot) ServicesOfStack(stack string) iter.Seq[*api.Service] {
	return withKey[*api.Service](s, model.Services, stackKey+stackname.Key(stack))
}

// TasksOfStack is OfStack for tasks, by the labels that they have from their services. Those may have been removed.
func (s *Snapshot) TasksOfStack(stack string) iter.Seq[*api.Task] {
	return withKey[*api.Task](s, model.Tasks, stackKey+stackname.Key(stack))
}

// ServicesWithLabel returns the services that have any of some labels, which begin with "skep.", in the order of their
// IDs.
func (s *Snapshot) ServicesWithLabel(labels ...string) []*api.Service {
	var list []*api.Service
	for _, label := range labels {
		list = slices.AppendSeq(list, withKey[*api.Service](s, model.Services, labelKey+label))
	}
	return SortByID(list)
}

// ServicesAtHost yields the services whose labels mention a host, which is as hostname.Parse returns it.
func (s *Snapshot) ServicesAtHost(host string) iter.Seq[*api.Service] {
	return withKey[*api.Service](s, model.Services, hostKey+host)
}

// ServicesOnNetwork returns the services that have a virtual IP in a network, or whose current or previous spec uses it,
// in the order of their IDs.
func (s *Snapshot) ServicesOnNetwork(n *api.Network) []*api.Service {
	list := slices.Collect(withKey[*api.Service](s, model.Services, networkKey+n.GetId()))
	if model.Ingress(n) {
		list = slices.AppendSeq(list, withKey[*api.Service](s, model.Services, publishedKey))
	}
	return SortByID(list)
}

// TasksOnSharedNetwork yields the tasks that hold an address in a shared network, if the names of their services begin
// with a prefix, ignoring case.
func (s *Snapshot) TasksOnSharedNetwork(id, prefix string) iter.Seq[*api.Task] {
	return lookup[*api.Task](s, model.Tasks, sharedNetworkKey(id, prefix))
}

// IngressNetwork returns the network of the routing mesh, or nil.
func (s *Snapshot) IngressNetwork() *api.Network {
	for n := range withKey[*api.Network](s, model.Networks, ingressKey) {
		return n
	}
	return nil
}

// WithNamePrefix yields the records of a table whose names begin with a prefix, ignoring case, sorted by name.
func (s *Snapshot) WithNamePrefix(table model.Table, prefix string) iter.Seq[model.Object] {
	return withNamePrefix[model.Object](s, table, prefix)
}

func withNamePrefix[T model.Object](s *Snapshot, table model.Table, prefix string) iter.Seq[T] {
	prefix = strings.ToLower(prefix)
	return func(yield func(T) bool) {
		s.names[table].ascend(prefix, func(name string, o model.Object) bool {
			record, ok := o.(T)
			return strings.HasPrefix(name, prefix) && (!ok || !s.Sees(o) || yield(record))
		})
	}
}

// WithIDPrefix yields the records of a table whose IDs begin with a prefix, in the order of their IDs.
func (s *Snapshot) WithIDPrefix(table model.Table, prefix string) iter.Seq[model.Object] {
	return func(yield func(model.Object) bool) {
		s.tables[table].ascend(prefix, func(id string, o model.Object) bool {
			return strings.HasPrefix(id, prefix) && (!s.Sees(o) || yield(o))
		})
	}
}

// SortByID sorts records of one table in place, and returns them without duplicates.
func SortByID[T model.Object](list []T) []T {
	SortBy(list, T.GetId, strings.Compare)
	return slices.CompactFunc(list, func(a, b T) bool { return a.GetId() == b.GetId() })
}
