package daemonconfig

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/edge/cli/conffile"
)

// TestLinkSettings reads mtu, icc and default-network-opts from Docker's file and from Skep's.
func TestLinkSettings(t *testing.T) {
	read := func(name, text string) (NetworkDefaults, []conffile.Unused, error) {
		var d Daemon
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		d.flags(flags)
		file, err := conffile.Parse(name, []byte(text), flags, conffile.Surroundings{})
		if err == nil {
			err = file.Apply(flags)
		}
		if err != nil {
			return NetworkDefaults{}, nil, err
		}
		n, err := d.NetworkDefaults()
		return n, file.Unused, err
	}
	const text = `{"mtu": 1400, "icc": false, "default-network-opts": {
		"bridge": {"com.docker.network.bridge.host_binding_ipv4": "127.0.0.1", "com.docker.network.enable_ipv6": "true"},
		"overlay": {"com.docker.network.driver.mtu": "1380"}}}`
	for _, name := range []string{"daemon.json", "skep.yaml"} {
		n, unused, err := read(name, text)
		if err != nil || n.MTU != 1400 || n.ICC || n.OverlayMTU != 1380 || len(n.BridgeOptions) != 1 ||
			n.BridgeOptions[netspec.HostBindingOption] != "127.0.0.1" {
			t.Errorf("%s: %+v, %v", name, n, err)
		}
		if len(unused) != 1 || unused[0].Line != 2 || !strings.Contains(unused[0].Why, "enable_ipv6") {
			t.Errorf("%s: without effect are %+v", name, unused)
		}
	}
	for text, want := range map[string]string{
		"mtu: 20":                                "must be from 68 to 65535",
		"default-network-opt: [mtu=1400]":        "DRIVER=KEY=VALUE",
		"default-network-opts: {bridge: [1400]}": "bridge takes options with values",
		"default-network-opts: {bridge: {com.docker.network.driver.mtu: big}}": "must be a number from 68",
		"default-network-opt: [overlay=encrypted=true]":                        "not implemented",
	} {
		if _, _, err := read("skep.yaml", text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}
