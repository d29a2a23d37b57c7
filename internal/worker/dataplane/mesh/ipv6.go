package mesh

import (
	"github.com/google/nftables"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// ipv6InUse reports whether another process has a port at an IPv6 address, so that it is published only for IPv4.
func (m *Mesh) ipv6InUse(p netplan.Published) bool {
	sockets := m.held[meshPortOf(p)].sockets
	return len(sockets) > 0 && sockets[0].IPv6InUse()
}

// opens reports whether a port is published at all addresses of a family.
func (m *Mesh) opens(f nftables.TableFamily, p netplan.Published) bool {
	return p.Addrs == nil && (f == nftables.TableFamilyIPv4 || !m.ipv6InUse(p))
}

// reclaimIPv6 takes the ports that other processes have released at IPv6 addresses, and reports the others.
func (m *Mesh) reclaimIPv6(x *kernel.Report) {
	for p, h := range m.held {
		if len(h.sockets) == 0 || !h.sockets[0].IPv6InUse() {
			continue
		}
		m.reserved.ClaimIPv6(h.sockets[0])
		switch {
		case m.plan.State.Node().GetIngressAddr6() == "":
		case h.sockets[0].IPv6InUse():
			x.AddUnrepairable(kernel.KindRules, "routing mesh: port %s does not serve IPv6 clients here: another process listens there", p)
		default:
			m.moved = true
		}
	}
}
