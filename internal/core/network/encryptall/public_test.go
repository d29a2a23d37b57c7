package encryptall_test

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/encryptall"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

const public1, public2, private1, private2 = "203.0.113.1", "2001:db8::2", "10.0.0.1", "100.64.0.2"

// swarmAt returns a swarm with a value of netspec.EncryptLabel and a node at each address. All nodes are in the ingress
// network. Each has a task in the network back, and the first also one in the network alone.
func swarmAt(t *testing.T, setting string, addrs ...string) *store.Snapshot {
	t.Helper()
	cluster := fixture.Cluster()
	cluster.Spec.Annotations.Labels = map[string]string{netspec.EncryptLabel: setting}
	ingress, back, alone := fixture.Overlay("n1", "ingress"), fixture.Overlay("n2", "back"), fixture.Overlay("n3", "alone")
	if setting == netspec.WireGuard || setting == netspec.EncryptAll {
		for _, n := range []*api.Network{ingress, back, alone} {
			netspec.Encrypt(n.GetSpec())
		}
	}
	objects := []model.Object{cluster, ingress, back, alone}
	for i, addr := range addrs {
		id := strconv.Itoa(i + 1)
		node := fixture.SkepNode(id, api.NodeRole_WORKER, "1.3.0", "23")
		node.Status.Addr, node.Attachments = addr, []*api.NetworkAttachment{{Network: ingress}}
		task := fixture.Task("t"+id, "web", uint64(i), api.TaskState_RUNNING, api.TaskState_RUNNING)
		task.NodeId, task.Networks = id, []*api.NetworkAttachment{{Network: back}}
		if i == 0 {
			task.Networks = append(task.Networks, &api.NetworkAttachment{Network: alone})
		}
		objects = append(objects, node, task)
	}
	return fixture.NewState(t, objects...).View()
}

func TestBeforeJoin(t *testing.T) {
	for name, c := range map[string]struct {
		setting       string
		nodes         []string
		joins         string
		want          encryptall.JoinStep
		refused       bool
		refusesEngine bool
	}{
		"private":              {nodes: []string{private1}, joins: private2},
		"the same host":        {nodes: []string{public1}, joins: public1},
		"a public first node":  {nodes: []string{public1}, joins: private1, want: encryptall.TestAndEncrypt, refusesEngine: true},
		"a public second node": {nodes: []string{private1}, joins: public2, want: encryptall.TestAndEncrypt, refusesEngine: true},
		"a first public node":  {nodes: []string{private1, private2}, joins: public1, refused: true, refusesEngine: true},
		"already unencrypted":  {nodes: []string{public1, private1}, joins: public2},
		"encrypted by a join": {
			setting: netspec.WireGuard, nodes: []string{public1, private1}, joins: public2, want: encryptall.TestPath, refusesEngine: true,
		},
		"opted out":               {setting: netspec.EncryptNone, nodes: []string{public1}, joins: public2},
		"encrypted from creation": {setting: netspec.EncryptAll, nodes: []string{public1}, joins: public2},
	} {
		s, addr := swarmAt(t, c.setting, c.nodes...), netip.MustParseAddr(c.joins)
		step, err := encryptall.BeforeJoin(s, addr)
		if step != c.want || (err != nil) != c.refused || err != nil && !strings.Contains(err.Error(), "skep net encrypt") {
			t.Errorf("%s: step %d, want %d: %v", name, step, c.want, err)
		}
		err = encryptall.CheckUnprepared(s, addr)
		if (err != nil) != c.refusesEngine || err != nil && !strings.Contains(err.Error(), "--encrypt-all=false") {
			t.Errorf("%s, a Docker Engine: %v", name, err)
		}
	}
}

// Neither a node that is down nor a label above unencrypted networks lets a node join unencrypted.
func TestBeforeJoinLooksAtTraffic(t *testing.T) {
	cluster := fixture.Cluster()
	netspec.SetEncryptSetting(cluster.GetSpec(), netspec.EncryptAll)
	first, lost := fixture.Node("1", api.NodeRole_MANAGER, api.NodeStatus_READY), fixture.Node("2", api.NodeRole_WORKER, api.NodeStatus_DOWN)
	first.Status.Addr, lost.Status.Addr = public1, private1
	s := fixture.NewState(t, cluster, first, lost, fixture.Overlay("n1", "ingress")).View()
	if step, err := encryptall.BeforeJoin(s, netip.MustParseAddr(public2)); step != encryptall.TestAndEncrypt {
		t.Errorf("step %d: %v", step, err)
	}
}

func TestExposed(t *testing.T) {
	networks, nodes := encryptall.Exposed(swarmAt(t, "", private1, public1))
	if !slices.Equal(networks, []string{"back"}) || !slices.Equal(nodes, []string{"host2"}) {
		t.Errorf("networks %q are exposed at %q", networks, nodes)
	}
	for name, s := range map[string]*store.Snapshot{
		"one node":  swarmAt(t, "", public1),
		"private":   swarmAt(t, "", private1, private2),
		"opted out": swarmAt(t, netspec.EncryptNone, public1, public2),
	} {
		if networks, _ := encryptall.Exposed(s); networks != nil {
			t.Errorf("%s: %q are exposed", name, networks)
		}
	}
}
