package alloc

import (
	"fmt"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

func encryptedSpec(name string, options ...string) *api.NetworkSpec {
	o := map[string]string{netspec.EncryptedOption: ""}
	for i := 0; i < len(options); i += 2 {
		o[options[i]] = options[i+1]
	}
	return &api.NetworkSpec{Annotations: &api.Annotations{Name: name}, DriverConfig: &api.Driver{Name: "overlay", Options: o}}
}

func TestEncryptionIsWhatAllNodesCan(t *testing.T) {
	w := newWorld(t.Fatalf, "10.0.0.0/8", 24)
	node := func(id, can string, state api.NodeStatus_State) {
		w.store(&api.Node{Id: id, Status: &api.NodeStatus{State: state}, Description: &api.NodeDescription{
			Engine: &api.EngineDescription{
				Labels: map[string]string{netspec.EncryptionLabel: can}, Plugins: []*api.PluginDescription{{Type: "Network", Name: model.SkepOverlay}},
			},
		}})
	}
	count := 0
	want := func(how string, port uint16, options ...string) {
		t.Helper()
		count++
		n, err := w.network(encryptedSpec(fmt.Sprintf("net%d", count), options...))
		if err != nil {
			t.Fatal(err)
		}
		if gotHow, gotPort := netspec.Encryption(n); gotHow != how || gotPort != port {
			t.Errorf("network %d: %s on port %d, want %s on %d", count, gotHow, gotPort, how, port)
		}
	}
	want(netspec.WireGuard, 21820) // no node has reported its methods
	node("n1", "esp,wireguard", api.NodeStatus_READY)
	want(netspec.ESP, netspec.ESPPort)
	want(netspec.ESP, netspec.ESPPort)
	want(netspec.WireGuard, 21821, netspec.EncryptionOption, netspec.WireGuard)
	node("n2", "wireguard-userspace", api.NodeStatus_READY)
	want(netspec.WireGuard, 21822)
	want(netspec.ESP, netspec.ESPPort, netspec.EncryptionOption, netspec.ESP)
	want(netspec.WireGuard, 6000, netspec.EncryptionPortOption, "6000")
	node("n2", "wireguard-userspace", api.NodeStatus_DOWN)
	want(netspec.ESP, netspec.ESPPort)
	// What a Docker Engine can do does not matter: it gets no task of such a network.
	w.store(dockerNode("n3"))
	want(netspec.ESP, netspec.ESPPort)

	// ESP does not pass NAT.
	w.cluster = model.Clone(w.cluster)
	w.cluster.Spec = &api.ClusterSpec{Annotations: &api.Annotations{Labels: map[string]string{netspec.InternetLabel: "true"}}}
	w.store(w.cluster)
	want(netspec.WireGuard, 21823)
	w.state = w.rebuilt()
	want(netspec.WireGuard, 21824)

	_, err := w.network(encryptedSpec("twice", netspec.EncryptionOption, netspec.WireGuard, netspec.EncryptionPortOption, "6000"))
	wantBlocked(t, err, AnyNetwork, "UDP port 6000", "net7", netspec.EncryptionPortOption)
	plain, err := w.network(&api.NetworkSpec{Annotations: &api.Annotations{Name: "clear"}})
	if how, port := netspec.Encryption(plain); err != nil || how != "" || port != 0 {
		t.Errorf("an unencrypted network: %s on %d, %v", how, port, err)
	}
}
