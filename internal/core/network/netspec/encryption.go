package netspec

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api"
)

// The names of the encryption methods for overlay networks. EncryptionMethods describes them.
const (
	ESP       = "esp"
	WireGuard = "wireguard"
	// WireGuardVXLAN keeps a network's bridges and the links of its containers, so a running network can switch to it.
	WireGuardVXLAN = "wireguard-vxlan"

	// FallbackEncryption is the method that the leader chooses if it cannot determine what all nodes support.
	FallbackEncryption = WireGuard
)

// EncryptionMethod describes an overlay encryption method to managers. The node-side implementations are in
// worker/dataplane/encrypt.
type EncryptionMethod struct {
	// Name is the value of EncryptionOption, and of EncryptionLabel on nodes that support the method.
	Name string
	// Also is an alternative value of EncryptionLabel that managers treat as equivalent; empty if there is none.
	Also string
	// Title is the display name.
	Title string
	// KeyLabel is the engine label that a node's keys derive from. Other nodes are notified when it changes.
	KeyLabel string
	// Port is the UDP port of all networks; zero if each network gets one of its own.
	Port uint16
	// VXLAN is set if traffic between nodes is VXLAN-encapsulated, which requires kernel support.
	VXLAN bool
	// LeaderKeys is set if the leader generates keys for each pair of nodes. They depend on both nodes' addresses.
	// Otherwise each node generates its own key, and each pair of nodes in a network also has a shared key.
	LeaderKeys bool
}

// EncryptionMethods returns all methods in order of preference. The leader chooses the first that every node supports.
func EncryptionMethods() []EncryptionMethod {
	return []EncryptionMethod{
		// The kernel's IPsec (RFC 4303) encrypts VXLAN packets, as with Docker Engines.
		{Name: ESP, Title: "ESP", KeyLabel: ESPEpochLabel, Port: ESPPort, VXLAN: true, LeaderKeys: true},
		// Container traffic goes directly through WireGuard.
		{Name: WireGuard, Also: UserspaceWireGuard, Title: "WireGuard", KeyLabel: WireGuardKeyLabel},
		// VXLAN packets go through WireGuard.
		{Name: WireGuardVXLAN, Title: "WireGuard", KeyLabel: WireGuardKeyLabel, VXLAN: true},
	}
}

// EncryptionMethodOf returns the method with a name, or the zero value if there is none.
func EncryptionMethodOf(name string) EncryptionMethod {
	for _, m := range EncryptionMethods() {
		if m.Name == name {
			return m
		}
	}
	return EncryptionMethod{}
}

const (
	// EncryptionLabel is the engine label that lists the methods that a node supports: ESP, WireGuard (in the kernel),
	// UserspaceWireGuard or WireGuardVXLAN.
	EncryptionLabel = "skep.encryption"
	// UserspaceWireGuard is WireGuard implemented in user space. The protocol is the same.
	UserspaceWireGuard = "wireguard-userspace"
	// WireGuardKeyLabel is the engine label with the node's public key, in hexadecimal.
	WireGuardKeyLabel = "skep.wireguard-key"
	// ESPEpochLabel is the engine label with a random number, in hexadecimal, that is an input to the derivation of the
	// node's ESP keys. It changes whenever the node's kernel has lost the sequence numbers of the previous keys.
	ESPEpochLabel = "skep.esp-epoch"

	// EncryptedOption requests encryption of a network, regardless of its value.
	EncryptedOption = "encrypted"
	// EncryptionOption is the network's encryption method, chosen by the leader or by the user who created it.
	EncryptionOption = "skep.encryption"
	// EncryptionPortOption is the destination UDP port of encrypted packets.
	EncryptionPortOption = "skep.encryption.port"
	// ESPPort is the VXLAN port of all ESP-encrypted networks. The kernel uses it to distinguish their traffic from
	// that of other networks.
	ESPPort = 21819
	// ESPKeySize is the length of a key for ESP: 16 bytes of AES-128-GCM and the salt of RFC 4106.
	ESPKeySize = 16 + 4
	// FirstWireGuardPort is the first port for WireGuard networks, each of which has its own. The range avoids
	// both WireGuard's default port, which users' own tunnels may have, and the kernel's ephemeral ports.
	FirstWireGuardPort = 21820
	// LastWireGuardPort ends that range.
	LastWireGuardPort = 22819

	// EncryptLabel is the cluster label that says whether all overlay networks are encrypted. Without it, they become so
	// when their traffic would cross a public address.
	EncryptLabel = "skep.encrypt"
	// EncryptAll is the value of EncryptLabel that encrypts all new overlays, including the ingress network.
	EncryptAll = "all"
	// EncryptNone is the value of EncryptLabel that encrypts only the networks that ask for it. The value WireGuard is
	// like EncryptAll, with that method.
	EncryptNone = "none"
	// RotateLabel is the cluster label with a counter that administrators increment to rotate the keys of encrypted
	// networks.
	RotateLabel = "skep.encrypt.rotate"
)

// EncryptsAll reports whether new overlays of a swarm with these settings are encrypted.
func EncryptsAll(c *api.ClusterSpec) bool {
	return EncryptSetting(c) == EncryptAll || ChoosesWireGuard(c)
}

// EncryptSetting returns the value of a swarm's EncryptLabel.
func EncryptSetting(c *api.ClusterSpec) string { return c.GetAnnotations().GetLabels()[EncryptLabel] }

// SetEncryptSetting sets a swarm's EncryptLabel.
func SetEncryptSetting(c *api.ClusterSpec, value string) {
	if c.GetAnnotations() == nil {
		c.Annotations = new(api.Annotations)
	}
	if c.GetAnnotations().GetLabels() == nil {
		c.Annotations.Labels = map[string]string{}
	}
	c.Annotations.Labels[EncryptLabel] = value
}

// ChoosesWireGuard reports whether new overlays get WireGuard even if all nodes support ESP, which NAT and many clouds
// drop.
func ChoosesWireGuard(c *api.ClusterSpec) bool { return EncryptSetting(c) == WireGuard || Internet(c) }

// WireGuardPorts returns the range of the ports of WireGuard networks as text.
func WireGuardPorts() string { return fmt.Sprintf("%d-%d", FirstWireGuardPort, LastWireGuardPort) }

// ByWireGuard reports whether an encryption method uses WireGuard.
func ByWireGuard(method string) bool { return method == WireGuard || method == WireGuardVXLAN }

// Encrypt requests encryption in the spec of a new network.
func Encrypt(spec *api.NetworkSpec) {
	if spec.GetDriverConfig() == nil {
		spec.DriverConfig = new(api.Driver)
	}
	if spec.GetDriverConfig().GetOptions() == nil {
		spec.DriverConfig.Options = map[string]string{}
	}
	if _, on := spec.GetDriverConfig().GetOptions()[EncryptedOption]; !on {
		spec.DriverConfig.Options[EncryptedOption] = ""
	}
}

// Encrypted reports whether a network was created with encryption, or has been encrypted since.
func Encrypted(n *api.Network) bool {
	_, since := n.GetDriverState().GetOptions()[EncryptedOption]
	return CreatedEncrypted(n) || since
}

// CreatedEncrypted reports whether a network was created with encryption. That never changes.
func CreatedEncrypted(n *api.Network) bool {
	_, on := n.GetSpec().GetDriverConfig().GetOptions()[EncryptedOption]
	return on
}

// EncryptionPending reports whether an unencrypted network has a method and a port, so that nodes can test them.
func EncryptionPending(n *api.Network) bool {
	options := n.GetDriverState().GetOptions()
	return options[EncryptionOption] == WireGuardVXLAN && options[EncryptionPortOption] != "" && !Encrypted(n)
}

// Encryption returns a network's encryption method and UDP port, or zero values if they have not been chosen.
func Encryption(n *api.Network) (string, uint16) {
	if !Encrypted(n) && !EncryptionPending(n) {
		return "", 0
	}
	options := n.GetDriverState().GetOptions()
	port, err := strconv.ParseUint(options[EncryptionPortOption], 10, 16)
	if err != nil {
		port = 0
	}
	return options[EncryptionOption], uint16(port)
}

// CanEncrypt reports whether a node supports the encryption method how.
func CanEncrypt(n *api.Node, how string) bool {
	can, also := strings.Split(n.GetDescription().GetEngine().GetLabels()[EncryptionLabel], ","), EncryptionMethodOf(how).Also
	return slices.Contains(can, how) || also != "" && slices.Contains(can, also)
}

// NeedsVXLAN reports whether nodes need VXLAN in the kernel for an overlay network.
func NeedsVXLAN(n *api.Network) bool {
	how, _ := Encryption(n)
	m := EncryptionMethodOf(how)
	return m.Name == "" || m.VXLAN
}
