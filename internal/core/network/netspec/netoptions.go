package netspec

import (
	"fmt"
	"net/netip"
	"strconv"

	"github.com/skep-dev/skep/internal/core/model"
)

// Driver options of networks.
const (
	MTUOption         = "com.docker.network.driver.mtu"
	ICCOption         = "com.docker.network.bridge.enable_icc"
	HostBindingOption = "com.docker.network.bridge.host_binding_ipv4"
	MasqueradeOption  = "com.docker.network.bridge.enable_ip_masquerade"
	BridgeNameOption  = "com.docker.network.bridge.name"
	// VNIOption lists a network's VXLAN network identifiers, by IPv4 subnet.
	VNIOption = "com.docker.network.driver.overlay.vxlanid_list"
)

// NetworkOptions returns the driver options that Skep interprets for overlay and bridge networks.
func NetworkOptions() []string {
	return []string{
		MTUOption, ICCOption, HostBindingOption, MasqueradeOption, BridgeNameOption, VNIOption,
		EncryptedOption, EncryptionOption, EncryptionPortOption,
	}
}

// MinMTU is the smallest MTU that IPv4 allows.
const MinMTU = 68

// CheckNetworkOption checks an option that a node applies itself: one of a bridge network, or a daemon's default for a
// driver. The error is of kind Unimplemented if Skep does not support the option or its value.
func CheckNetworkOption(driver, key, value string) error {
	invalid := func(want string) error {
		return model.Errorf(model.Invalid, "option %s=%s must be %s", key, value, want)
	}
	on, notBool := strconv.ParseBool(value)
	switch bridge := driver == "bridge"; {
	case key == MTUOption && (bridge || driver == "overlay"):
		if n, err := strconv.ParseUint(value, 10, 16); err != nil || n < MinMTU {
			return invalid(fmt.Sprintf("a number from %d to 65535", MinMTU))
		}
	case key == ICCOption && bridge:
		if notBool != nil {
			return invalid("true or false")
		}
	case key == HostBindingOption && bridge:
		if a, _ := netip.ParseAddr(value); value != "" && !a.Is4() {
			return invalid("an IPv4 address")
		}
	case key == MasqueradeOption && bridge && on:
	default:
		return model.Errorf(model.Unimplemented, "the option %s=%s is not implemented by skep for %s networks", key, value, driver)
	}
	return nil
}
