package ports

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/store"
)

// ipv6Port is a port that is published at an IPv6 address other than ::1, or explicitly at [::].
type ipv6Port struct {
	Port

	addr   netip.Addr
	target uint32
	mode   api.PortConfig_PublishMode
}

// ipv6Ports returns the ports of a service that are meant for IPv6 clients, in the order of its spec.
func ipv6Ports(spec *api.ServiceSpec) (list []ipv6Port) {
	value := spec.GetAnnotations().GetLabels()[netspec.PublishAddressLabel]
	if !strings.Contains(value, ":") {
		return nil
	}
	named, _ := readAddresses(value) // an invalid value is reported separately
	for _, c := range spec.GetEndpoint().GetPorts() {
		for _, a := range named[Of(c)] {
			if a.Is6() && !a.IsLoopback() && c.GetProtocol() != api.PortConfig_SCTP {
				list = append(list, ipv6Port{Of(c), a, c.GetTargetPort(), c.GetPublishMode()})
			}
		}
	}
	return list
}

// WithoutIPv6 describes the ports of a service that are meant for IPv6 clients but cannot serve them, because the ingress
// network has no IPv6. It omits those that the stored service, which may be nil, has too. It returns "" if there are none.
func WithoutIPv6(s *store.Snapshot, old *api.Service, spec *api.ServiceSpec) string {
	wanted := ipv6Ports(spec)
	if len(wanted) == 0 || s.Whole().IngressNetwork().GetSpec().GetIpv6Enabled() {
		return ""
	}
	had := map[ipv6Port]bool{}
	for _, p := range ipv6Ports(old.GetSpec()) {
		had[p] = true
	}
	if predatesUpgrade(s, old) { // version 1.2.0 stored a port at [::] like one without an address
		bound, _ := ReadBindings(old.GetSpec().GetAnnotations().GetLabels())
		for _, c := range old.GetSpec().GetEndpoint().GetPorts() {
			if bound.Texts(Of(c)) == nil {
				had[ipv6Port{Of(c), netip.IPv6Unspecified(), c.GetTargetPort(), c.GetPublishMode()}] = true
			}
		}
	}
	reachable := hasIPv6Host(s)
	var names []string
	for _, p := range wanted {
		meansIPv4 := p.addr.IsUnspecified() && !reachable
		if !had[p] && !meansIPv4 {
			names = append(names, fmt.Sprintf("[%s]:%s", p.addr, p.Port))
		}
	}
	switch len(names) {
	case 0:
		return ""
	case 1:
		return "port " + names[0] + " cannot serve IPv6 clients, because the ingress network has no IPv6"
	default:
		return "ports " + phrase.Few(names) + " cannot serve IPv6 clients, because the ingress network has no IPv6"
	}
}

// predatesUpgrade reports whether a service, which may be nil, was created before the state was last migrated.
func predatesUpgrade(s *store.Snapshot, service *api.Service) bool {
	level, _ := s.Whole().OnlyOf(model.LevelKind)
	return service != nil && service.GetMeta().GetCreatedAt().AsTime().Before(level.GetMeta().GetUpdatedAt().AsTime())
}

func hasIPv6Host(s *store.Snapshot) bool {
	for n := range s.Whole().Nodes() {
		if n.GetDescription().GetEngine().GetLabels()[netspec.IPv6HostLabel] == "true" {
			return true
		}
	}
	return false
}
