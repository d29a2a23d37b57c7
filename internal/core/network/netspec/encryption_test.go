package netspec

import (
	"testing"

	"github.com/skep-dev/skep/api"
)

func TestEncryptionMethods(t *testing.T) {
	ports := map[uint16]string{}
	for _, m := range EncryptionMethods() {
		if EncryptionMethodOf(m.Name) != m || m.Name == "" || m.Title == "" || m.KeyLabel == "" {
			t.Errorf("%+v is not found by its name, or lacks something", m)
		}
		if ports[m.Port] != "" && m.Port != 0 || m.Port >= FirstWireGuardPort {
			t.Errorf("%s has UDP port %d, which others have as well", m.Name, m.Port)
		}
		ports[m.Port] = m.Name
	}
	if EncryptionMethodOf(FallbackEncryption).Name == "" || EncryptionMethodOf("") != (EncryptionMethod{}) {
		t.Error("the fallback is no method, or no name is one")
	}
}

func TestNodesThatCanEncrypt(t *testing.T) {
	for _, c := range []struct {
		label string
		can   []string
	}{
		{"", nil},
		{"esp", []string{ESP}},
		{"wireguard-userspace", []string{WireGuard}},
		{"esp,wireguard,wireguard-userspace", []string{ESP, WireGuard}},
	} {
		n := &api.Node{Description: &api.NodeDescription{Engine: &api.EngineDescription{Labels: map[string]string{EncryptionLabel: c.label}}}}
		var can []string
		for _, m := range EncryptionMethods() {
			if CanEncrypt(n, m.Name) {
				can = append(can, m.Name)
			}
		}
		if len(can) != len(c.can) || len(can) > 0 && can[0] != c.can[0] {
			t.Errorf("a node that says %q can do %q, want %q", c.label, can, c.can)
		}
	}
}

// TestNeedsVXLAN: unencrypted packets need it, and those of a method that this version does not know may.
func TestNeedsVXLAN(t *testing.T) {
	for how, want := range map[string]bool{ESP: true, WireGuard: false, "later": true} {
		n := &api.Network{DriverState: &api.Driver{Options: map[string]string{EncryptedOption: "", EncryptionOption: how}}}
		if NeedsVXLAN(n) != want {
			t.Errorf("encrypted by %s: %t, want %t", how, !want, want)
		}
	}
	if !NeedsVXLAN(new(api.Network)) {
		t.Error("a clear network needs none")
	}
}
