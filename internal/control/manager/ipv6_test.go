package manager

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/network/alloc"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
)

// Nodes and running tasks get IPv6 addresses, and keep their IPv4 addresses.
func TestIngressGainsIPv6(t *testing.T) {
	run(t, 3, func(s *swarm) {
		const replicas = maxObjects + 10 // more than fit into one entry
		s.create(&api.Network{Id: "mesh", Spec: &api.NetworkSpec{
			Annotations: &api.Annotations{Name: "ingress"}, Ingress: true,
			Ipam: &api.IPAMOptions{Configs: []*api.IPAMConfig{{Subnet: "10.8.0.0/16"}}},
		}})
		s.network("front", "10.9.0.0/16")
		s.create(onNetwork("front", replicas, &api.PortConfig{TargetPort: 80}))
		s.within(time.Minute, s.runningIn("mesh", replicas))
		addresses := func(v *store.Snapshot) map[string][]string {
			out := map[string][]string{}
			for n := range v.Nodes() {
				out[n.GetId()] = n.GetAttachments()[0].GetAddresses()
			}
			for task := range v.Tasks() {
				out[task.GetId()] = task.GetNetworks()[0].GetAddresses()
			}
			return out
		}
		before := addresses(s.state.View())
		s.update(func(tx *store.Tx) error {
			n, err := alloc.WithIPv6(tx.Snapshot().IngressNetwork(), "", tx.Snapshot().Networks())
			if err != nil {
				return err
			}
			return tx.Update(n)
		})
		s.within(10*time.Second, func(v *store.Snapshot) string {
			subnet, seen := netip.MustParsePrefix(netspec.IPv6Subnet(v.IngressNetwork())), map[string]bool{}
			for id, now := range addresses(v) {
				extended := len(now) == 2 && slices.Equal(now[:1], before[id]) && netip.MustParsePrefix(now[1]).Masked() == subnet
				if !extended || seen[now[1]] {
					return fmt.Sprintf("%s had %v, and has %v", id, before[id], now)
				}
				seen[now[1]] = true
			}
			return ""
		})
	})
}
