// Package claims lists what services and networks take from the resources that teams share, and finds the conflicts.
//
// A name belongs to the stack that it begins with. A port or an address belongs to the object that claimed it first, for
// as long as its spec or one of its tasks has it. Claims are derived from a snapshot, and never stored. Package
// routes applies the grants of host names, and package alloc keeps subnets from overlapping.
package claims

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/store"
)

// Kind is a kind of shared resource.
type Kind int

// The kinds of claims.
const (
	// Port is a published port, or the port of an encrypted network or of a daemon.
	Port Kind = iota
	// Addresses are those that a service may need in a shared network, and FixedAddress is one that it requests there.
	Addresses
	FixedAddress
	// Subnet is one that a network requests. The Ingress network is that of the routing mesh.
	Subnet
	Ingress
	// DNSName is a hostname in a network.
	DNSName
	// Image is one that is named without a digest, so that a node may use any local image with that name.
	Image
	Volume
)

// Claim is one use of a shared resource.
type Claim struct {
	Kind Kind
	// Name is the resource, as users write it. For Addresses it is the name of the network.
	Name string
	// Holder is the service or network; nil for the port of a daemon.
	Holder model.Object
	// Network is set for addresses and DNS names.
	Network *api.Network
	// Count is the number of Addresses, of which surge are for updates.
	Count, surge int64
	// HostMode is set for a Port that is published in host mode.
	HostMode bool
	// Stopping is set for the Port of a task that has been told to stop.
	Stopping bool
	// Prefix is set for a Subnet.
	Prefix netip.Prefix

	// nodes are the IDs of the nodes on which a Port is used; nil for all.
	nodes []string
	// unplaced is set for a Port whose constraints match no node yet.
	unplaced bool
	// routed is set for Addresses if the HTTPS routers need one each to reach the service.
	routed bool
	mount  *api.Mount
}

// IsNodeVolume reports whether a claim is for a volume that is not a cluster volume, or a group of those.
func (c Claim) IsNodeVolume() bool { return c.Kind == Volume && !volumespec.IsClusterMount(c.mount) }

// Table has the claims in one snapshot, whatever its scope.
type Table struct {
	s      *store.Snapshot
	owners teams.Owners
	// ports are the claims of all ports, once they have been read.
	ports map[string][]Claim
	// usages are those of the networks that have been read, by ID.
	usages map[string]*usage
	// ownShares are those that have been read, by network ID and tenant.
	ownShares map[string]map[string]*ownShare
	// addressClaims are the results of storedAddresses that are not empty.
	addressClaims map[*api.Service][]Claim
	// shared are the results of sharedNetwork, by ID.
	shared map[string]*api.Network
}

// Of returns the table of a snapshot.
func Of(s *store.Snapshot) *Table {
	return &Table{
		s: s.Whole(), owners: teams.Of(s),
		usages: map[string]*usage{}, ownShares: map[string]map[string]*ownShare{}, addressClaims: map[*api.Service][]Claim{},
		shared: map[string]*api.Network{},
	}
}

// Claims returns what an object claims. It need not be in the snapshot, and may be nil.
func (t *Table) Claims(o model.Object) []Claim { return t.claims(t.s, o) }

// claims is Claims for an object whose rollouts are those in s.
func (t *Table) claims(s *store.Snapshot, o model.Object) []Claim {
	switch o := o.(type) {
	case *api.Service:
		return slices.Concat(t.specPorts(o, o.GetSpec()), t.addresses(s, o), t.names(o))
	case *api.Network:
		return networkClaims(o)
	default:
		return nil
	}
}

// Added returns the claims of an object that go beyond those of its former version, which is nil for a new object. So a
// conflict that exists already blocks no change. before is the state that had the former version.
func (t *Table) Added(before *store.Snapshot, old, updated model.Object) []Claim {
	had := t.claims(before, old)
	if service, ok := old.(*api.Service); ok { // which it may return to
		had = append(had, images(service, service.GetPreviousSpec())...)
		had = append(had, t.specPorts(service, rollbackTarget(before, service))...)
	}
	byName := map[string][]Claim{}
	for _, c := range had {
		byName[c.Name] = append(byName[c.Name], c)
	}
	return slices.DeleteFunc(t.Claims(updated), func(c Claim) bool {
		return slices.ContainsFunc(byName[c.Name], func(o Claim) bool { return o.Kind == c.Kind && t.covers(o, c) })
	})
}

// covers reports whether a claim takes no more than an earlier one of the same resource.
func (t *Table) covers(had, c Claim) bool {
	switch c.Kind {
	case Port:
		sameNodes := had.nodes == nil || slices.Equal(had.nodes, c.nodes)
		return sameNodes || !slices.ContainsFunc(t.Rivals(c), func(rival Claim) bool { return !had.mayOverlap(rival) })
	case Addresses:
		return c.Count <= had.Count && (had.routed || !c.routed)
	case DNSName, FixedAddress:
		return had.Network.GetId() == c.Network.GetId() && sameExpansion(had, c)
	case Volume:
		subpath := had.mount.GetVolumeOptions().GetSubpath()
		return sameExpansion(had, c) && had.mount.GetType() == c.mount.GetType() && had.mount.GetSource() == c.mount.GetSource() &&
			(c.mount.GetReadonly() || !had.mount.GetReadonly()) && (subpath == "" || subpath == c.mount.GetVolumeOptions().GetSubpath())
	default:
		return true
	}
}

// sameExpansion reports whether a name means the same in two claims. A template can read the service's labels.
func sameExpansion(a, b Claim) bool {
	labels := func(c Claim) map[string]string {
		service, _ := c.Holder.(*api.Service)
		return service.GetSpec().GetAnnotations().GetLabels()
	}
	return !strings.Contains(a.Name, "{{") || maps.Equal(labels(a), labels(b))
}

// names returns the claims of a service that belong to a stack by their names.
func (t *Table) names(service *api.Service) []Claim {
	c := service.GetSpec().GetTask().GetContainer()
	list := images(service, service.GetSpec())
	for _, a := range model.NetworksOf(service.GetSpec()) {
		if n := t.s.Network(a.GetTarget()); c.GetHostname() != "" && !netspec.PredefinedNetwork(model.NameOf(n)) {
			list = append(list, Claim{Kind: DNSName, Name: c.GetHostname(), Holder: service, Network: n})
		}
	}
	for _, m := range c.GetMounts() {
		if (m.GetType() == api.Mount_VOLUME || volumespec.IsClusterMount(m)) && m.GetSource() != "" && imagespec.MountedImage(m) == "" {
			list = append(list, Claim{Kind: Volume, Name: volumespec.VolumeOrGroup(m), Holder: service, mount: m})
		}
	}
	return list
}

func images(service *api.Service, spec *api.ServiceSpec) (list []Claim) {
	for _, image := range imagespec.ImagesOf(spec.GetTask().GetContainer()) {
		if !strings.Contains(image, "@") {
			list = append(list, Claim{Kind: Image, Name: image, Holder: service})
		}
	}
	return list
}

func networkClaims(n *api.Network) (list []Claim) {
	if model.Ingress(n) {
		list = append(list, Claim{Kind: Ingress, Name: model.NameOf(n), Holder: n})
	}
	for _, c := range n.GetSpec().GetIpam().GetConfigs() {
		if p, err := netip.ParsePrefix(c.GetSubnet()); err == nil {
			list = append(list, Claim{Kind: Subnet, Name: p.String(), Holder: n, Prefix: p})
		}
	}
	if port, ok := ports.Parse(n.GetSpec().GetDriverConfig().GetOptions()[netspec.EncryptionPortOption], api.PortConfig_UDP); ok {
		list = append(list, Claim{Kind: Port, Name: port.String(), Holder: n})
	}
	return list
}

// tenant returns the tenant of a claim's holder, "" if it has none.
func (t *Table) tenant(c Claim) string {
	if c.Holder == nil {
		return ""
	}
	return t.owners.Tenant(model.NameOf(c.Holder))
}
