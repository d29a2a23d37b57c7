package lifecycle

import (
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
)

// HasSeveralAddresses reports whether connections arrive at more than one address of a task.
func HasSeveralAddresses(task *api.Task) bool {
	inHostMode := func(p *api.PortConfig) bool { return p.GetPublishMode() == api.PortConfig_HOST }
	return len(task.GetNetworks()) > 1 || slices.ContainsFunc(task.GetEndpoint().GetSpec().GetPorts(), inHostMode)
}

// OneAddress returns the reason for a task that listens on an expected TCP port in only one of its networks, as a server
// does that resolves its host name. The reason has no code if connections reach the task in every way.
func (l Listeners) OneAddress(task *api.Task, sockets []Socket) (found reason.Reason) {
	for _, s := range slices.SortedFunc(slices.Values(sockets), func(a, b Socket) int { return a.Addr.Compare(b.Addr) }) {
		port, network := s.Addr.Port(), networkOf(task, s)
		elsewhere := func(o Socket) bool {
			return o.Protocol == tcp && o.Addr.Port() == port && !o.Addr.Addr().Unmap().IsLoopback() && networkOf(task, o) != network
		}
		expected := s.Protocol == tcp && slices.Contains(l.ports, Port{tcp, port})
		if !expected || network == nil || slices.ContainsFunc(sockets, elsewhere) {
			continue
		}
		r := reason.Reason{Subject: netip.AddrPortFrom(s.Addr.Addr().Unmap(), port).String()}.With(reason.OneAddress)
		if publishedElsewhere(task, port, network) {
			return r.With(reason.PortUnreachable)
		}
		if len(task.GetNetworks()) > 1 {
			found = r
		}
	}
	return found
}

// networkOf returns the network in which a task has the address of a socket, or nil.
func networkOf(task *api.Task, s Socket) *api.NetworkAttachment {
	for _, n := range task.GetNetworks() {
		for _, text := range n.GetAddresses() {
			if p, err := netip.ParsePrefix(text); err == nil && p.Addr() == s.Addr.Addr().Unmap() {
				return n
			}
		}
	}
	return nil
}

// publishedElsewhere reports whether a TCP port of a task is published through another network: the ingress network, or
// in host mode the bridge of its node.
func publishedElsewhere(task *api.Task, port uint16, n *api.NetworkAttachment) bool {
	return slices.ContainsFunc(task.GetEndpoint().GetSpec().GetPorts(), func(p *api.PortConfig) bool {
		arrives := p.GetPublishMode() == api.PortConfig_INGRESS && model.Ingress(n.GetNetwork())
		return p.GetProtocol() == api.PortConfig_TCP && p.GetTargetPort() == uint32(port) && !arrives
	})
}
