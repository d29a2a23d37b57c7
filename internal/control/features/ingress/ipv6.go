// Package ingress serves `skep net enable-ipv6`. It only adds the subnet: the leader's allocator then assigns the
// addresses, also after a failover. There is no state here.
package ingress

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/alloc"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server implements skepv1.IngressServer.
type Server struct {
	skepv1.UnimplementedIngressServer

	state txn.State
}

// New returns a Server.
func New(all replica.State) *Server { return &Server{state: txn.New(all)} }

// EnableIngressIPv6 implements skepv1.IngressServer.
func (i *Server) EnableIngressIPv6(ctx context.Context, req *skepv1.EnableIngressIPv6Request) (*skepv1.EnableIngressIPv6Response, error) {
	resp := new(skepv1.EnableIngressIPv6Response)
	err := i.state.Update(ctx, func(tx *store.Tx) (err error) {
		resp.Changed, err = enableIPv6(tx, req.GetSubnet())
		if err != nil {
			return err
		}
		n := tx.Snapshot().IngressNetwork()
		resp.Network, resp.Subnet, resp.Pending = model.NameOf(n), netspec.IPv6Subnet(n), pending(tx.Snapshot(), n)
		return nil
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// enableIPv6 adds a subnet to the ingress network, unless that has IPv6 already.
func enableIPv6(tx *store.Tx, subnet string) (changed bool, _ error) {
	s := tx.Snapshot()
	n := s.IngressNetwork()
	if len(n.GetIpam().GetConfigs()) == 0 || n.GetDriverState() == nil {
		return false, model.Errorf(model.Precondition,
			"the swarm has no working ingress network: create one with `docker network create --driver overlay --ingress --ipv6 ingress`")
	}
	if have := netspec.IPv6Subnet(n); have != "" {
		wanted, _ := netip.ParsePrefix(subnet) // an invalid one differs
		if subnet != "" && wanted.String() != have {
			return false, model.Errorf(model.Precondition,
				"network %s already has the IPv6 subnet %s: leave out --subnet, or recreate the network to change it", model.NameOf(n), have)
		}
		return false, nil
	}
	edited, err := alloc.WithIPv6(n, subnet, s.Networks())
	if err != nil {
		return false, err
	}
	var obstacles []string
	for node := range s.Nodes() {
		if why := obstacle(node); why != "" {
			obstacles = append(obstacles, "node "+model.NodeName(node)+" "+why)
		}
	}
	if len(obstacles) > 0 {
		slices.Sort(obstacles)
		return false, model.Errorf(model.Precondition, "network %s cannot have IPv6: %s", model.NameOf(n), strings.Join(obstacles, "; "))
	}
	return true, tx.Update(edited)
}

// obstacle says why a node could not be in an ingress network with IPv6, and what to do. It returns "" if it could.
func obstacle(n *api.Node) string {
	d := n.GetDescription()
	switch cause := d.GetEngine().GetLabels()[netspec.NoIPv6Label]; {
	case model.Foreign(d):
		return "runs Docker Engine, which would lose its published ports: move it to Skep, or remove it"
	case model.IsSkep(d) && !feature.ServesIPv6(d):
		return "runs Skep " + feature.VersionOf(n) + ": upgrade it with `skep nodes upgrade`, or remove it"
	case cause == netspec.NoIPv6Kernel:
		return "has a kernel without IPv6: boot it without ipv6.disable=1, or remove it"
	case cause == netspec.NoIPv6MTU:
		return fmt.Sprintf("has an MTU below %d in this network: raise the MTU of its link or of the network, or remove the node",
			netspec.MinIPv6MTU)
	default:
		return ""
	}
}

// pending counts the nodes and tasks in the ingress network that have no IPv6 address yet.
func pending(s *store.Snapshot, ingress *api.Network) (count uint32) {
	for n := range s.Nodes() {
		if netspec.LacksIPv6(n.GetAttachments(), ingress.GetId()) {
			count++
		}
	}
	for t := range s.Tasks() {
		if alloc.AwaitsIPv6(t, ingress) {
			count++
		}
	}
	return count
}
