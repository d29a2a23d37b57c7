package netencryption

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/encryptall"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/pathtest"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// rig is a swarm with the networks back and ingress, whose first node leads.
type rig struct {
	*Server

	t     *testing.T
	state *replica.Memory
	// check answers for the nodes. blocked are the ports at which the packets of a joining node are lost.
	check   func() *skepv1.NodeNetworks
	blocked []uint32
}

func node(id, addr string) *api.Node {
	n := fixture.SkepNode(id, api.NodeRole_MANAGER, "1.3.0", "23")
	n.Status.Addr = addr
	n.Description.Engine.Labels[netspec.EncryptionLabel] = netspec.WireGuard + "," + netspec.WireGuardVXLAN
	return n
}

func newRig(t *testing.T, objects ...model.Object) *rig {
	t.Helper()
	objects = append(objects, fixture.Cluster(), fixture.Overlay("n1", "back"), fixture.Overlay("n2", "ingress"))
	r := &rig{t: t, state: fixture.NewState(t, objects...), check: func() *skepv1.NodeNetworks { return new(skepv1.NodeNetworks) }}
	r.Server = New(Config{
		State: r.state, NodeID: "1", Log: slog.New(slog.DiscardHandler),
		CheckNetworks: func(ctx context.Context, _ uint64) (*skepv1.CheckNetworksResponse, error) {
			return &skepv1.CheckNetworksResponse{Nodes: []*skepv1.NodeNetworks{r.check()}}, ctx.Err()
		},
		CheckToken: func(_ context.Context, token string) error {
			if token != "right" {
				return errors.New("wrong token")
			}
			return nil
		},
		TestPath: func(pathtest.Test, context.Context) ([]uint32, error) { return r.blocked, nil },
	})
	return r
}

// want fails unless all networks and the swarm's setting are encrypted, or all are as they were.
func (r *rig) want(encrypted bool) {
	r.t.Helper()
	s := r.state.View()
	var ports []uint16
	for n := range s.Networks() {
		_, port := netspec.Encryption(n)
		if netspec.Encrypted(n) != encrypted || (port != 0) != encrypted || encrypted && slices.Contains(ports, port) {
			r.t.Errorf("network %s has the options %v", model.NameOf(n), n.GetDriverState().GetOptions())
		}
		ports = append(ports, port)
	}
	if netspec.ChoosesWireGuard(s.Cluster().GetSpec()) != encrypted {
		r.t.Errorf("the swarm's setting is %q", netspec.EncryptSetting(s.Cluster().GetSpec()))
	}
}

func (r *rig) join(from, token string) (tested bool, err error) {
	ctx := wire.WithIdentity(r.t.Context(), wire.Identity{Addr: from + ":40000", Skep: true})
	resp, err := r.PrepareJoin(ctx, &skepv1.PrepareJoinRequest{Token: token})
	if resp.GetTest() == nil {
		return false, err
	}
	_, err = r.PrepareJoin(ctx, &skepv1.PrepareJoinRequest{Token: token, Test: resp.GetTest()})
	return true, err
}

func wantError(t *testing.T, err error, words ...string) {
	t.Helper()
	for _, word := range words {
		if err == nil || !strings.Contains(err.Error(), word) {
			t.Errorf("got %v, want an error with %q", err, word)
		}
	}
}

func TestEncryptNetworks(t *testing.T) {
	first := &api.PortConfig{Protocol: api.PortConfig_UDP, PublishedPort: 21820, TargetPort: 1}
	media := fixture.Service("s1", "media", fixture.WithPorts(first))
	r := newRig(t, node("1", "203.0.113.1"), node("2", "203.0.113.2"), media)
	checks := 0
	r.check = func() *skepv1.NodeNetworks {
		checks++
		if checks > 1 {
			return new(skepv1.NodeNetworks)
		}
		if n := r.state.View().Network("n1"); !netspec.EncryptionPending(n) {
			t.Errorf("the first check finds the options %v", n.GetDriverState().GetOptions())
		}
		if _, err := r.state.Update(t.Context(), func(tx *store.Tx) error { return tx.Create(fixture.Overlay("n3", "late")) }); err != nil {
			t.Error(err)
		}
		return new(skepv1.NodeNetworks)
	}
	for _, want := range [][]string{{"back", "ingress", "late"}, nil} {
		done, err := r.EncryptNetworks(t.Context(), new(skepv1.EncryptNetworksRequest))
		if err != nil || !slices.Equal(done.GetNetworks(), want) {
			t.Errorf("encrypted %q, want %q: %v", done.GetNetworks(), want, err)
		}
		r.want(true)
	}
	if _, port := netspec.Encryption(r.state.View().Network("n1")); port != 21821 {
		t.Errorf("the first network has port %d, although a service publishes 21820", port)
	}
}

func TestFailedCheckChangesNothing(t *testing.T) {
	for text, found := range map[string]*skepv1.NodeNetworks{
		"21820-22819":        {Paths: []*skepv1.PathFault{{Encryption: netspec.WireGuardVXLAN, Text: "no packet passes"}}},
		"w1 does not":        {NodeName: "w1", Missing: true},
		"w1: port is in use": {NodeName: "w1", Error: "port is in use"},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, node("1", "203.0.113.1"), node("2", "203.0.113.2"))
			r.check = func() *skepv1.NodeNetworks { return found }
			_, err := r.EncryptNetworks(t.Context(), new(skepv1.EncryptNetworksRequest))
			wantError(t, err, text, "nothing was changed")
			r.want(false)
		})
	}
}

func TestInterruptedCheckChangesNothing(t *testing.T) {
	r := newRig(t, node("1", "203.0.113.1"))
	ctx, interrupt := context.WithCancel(t.Context())
	r.check = func() *skepv1.NodeNetworks { interrupt(); return nil }
	_, err := r.EncryptNetworks(ctx, new(skepv1.EncryptNetworksRequest))
	wantError(t, err, "canceled")
	r.want(false)
}

func TestNextLeaderReverts(t *testing.T) {
	r := newRig(t, node("1", "203.0.113.1"))
	_, err := r.state.Update(t.Context(), func(tx *store.Tx) error {
		_, err := encryptall.Prepare(tx)
		return err
	})
	if err := errors.Join(err, r.Run(t.Context())); err != nil {
		t.Fatal(err)
	}
	r.want(false)
}

func TestUnsuitableNodes(t *testing.T) {
	for text, edit := range map[string]func(*api.Node){
		"host2 is not ready":       func(n *api.Node) { n.Status.State = api.NodeStatus_DOWN },
		"Skep 1.3 or later":        func(n *api.Node) { n.Description.Engine.Labels[netspec.EncryptionLabel] = netspec.WireGuard },
		"host2 is a Docker Engine": func(n *api.Node) { n.Description.Engine.Plugins[0].Name = "overlay" },
	} {
		second := node("2", "203.0.113.2")
		edit(second)
		r := newRig(t, node("1", "203.0.113.1"), second)
		_, err := r.EncryptNetworks(t.Context(), new(skepv1.EncryptNetworksRequest))
		wantError(t, err, text)
		r.want(false)
	}
}

func TestSecondNode(t *testing.T) {
	r := newRig(t, node("1", "10.0.0.1"))
	_, err := r.join("203.0.113.2", "wrong")
	wantError(t, err, "wrong token")
	if tested, err := r.join("10.0.0.2", "right"); tested || err != nil {
		t.Errorf("a private node is tested (%t) or refused: %v", tested, err)
	}
	r.blocked = []uint32{22819}
	_, err = r.join("203.0.113.2", "right")
	wantError(t, err, "UDP port 22819", "21820-22819", "--encrypt-all=false")
	r.want(false)

	r.blocked = nil
	for _, addr := range []string{"203.0.113.2", "203.0.113.3"} {
		if tested, err := r.join(addr, "right"); !tested || err != nil {
			t.Errorf("%s is not tested (%t), or refused: %v", addr, !tested, err)
		}
		r.want(true)
	}
}
