package daemonconfig

import (
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/platform/subnet"
)

// NetworkDefaults are the default network settings of containers and networks.
type NetworkDefaults struct {
	// DNS lists the DNS servers of containers; empty means those of the host.
	DNS []netip.Addr
	// Publish is the address at which ports are published; unspecified for all.
	Publish netip.Addr
	// HostGateways are the addresses that host-gateway resolves to in containers: at most one per address family.
	HostGateways []netip.Addr
	// Pools supply the subnets of node-local networks; empty selects the default.
	Pools []subnet.Pool
	// MTU is that of the containers' links to the host; zero follows the host's.
	MTU int
	// ICC lets containers on the bridge network reach each other.
	ICC bool
	// BridgeOptions are the options of new bridge networks that do not set them.
	BridgeOptions map[string]string
	// OverlayMTU limits the size of overlay packets between nodes; zero means no limit.
	OverlayMTU int
}

// networkFlags declares the flags for the default network settings.
func (d *Daemon) networkFlags(fs *pflag.FlagSet) {
	fs.StringArrayVar(&d.DNS, "dns", nil, "default DNS server of containers (repeatable; default: those of this host)")
	fs.StringArrayVar(&d.DNSSearch, "dns-search", nil, "default DNS search domain of containers (repeatable; default: those of this host)")
	fs.StringArrayVar(&d.DNSOptions, "dns-opt", nil,
		"default DNS option of containers, e.g. timeout:2 (repeatable; default: those of this host)")
	fs.StringVar(&d.IP, "ip", "0.0.0.0", "default host address for ports published by containers on the bridge network")
	fs.StringArrayVar(&d.HostGateways, "host-gateway-ip", nil, "address that host-gateway resolves to in --add-host and extra_hosts; "+
		"one IPv4 and one IPv6 (repeatable; default: the gateway of the bridge network)")
	fs.StringArrayVar(&d.Pools, "default-address-pool", nil,
		"address pool for the subnets of node-local networks, e.g. base=172.30.0.0/16,size=24 (repeatable; default: free private ranges)")
	fs.IntVar(&d.MTU, "mtu", 0, "MTU of the bridge network, through which all containers reach other hosts; "+
		"0 follows the host's default route, up to 1500")
	fs.BoolVar(&d.ICC, "icc", true, "allow containers on the bridge network to reach each other on unpublished ports")
	fs.StringArrayVar(&d.NetworkOpts, "default-network-opt", nil,
		"default network option, DRIVER=KEY=VALUE, e.g. bridge=com.docker.network.bridge.host_binding_ipv4=127.0.0.1 (repeatable)")
}

// readLinkDefaults adds the MTU, ICC and the default options of networks to out.
func (d *Daemon) readLinkDefaults(out *NetworkDefaults) error {
	if d.MTU != 0 && (d.MTU < netspec.MinMTU || d.MTU > math.MaxUint16) {
		return settingError("mtu", strconv.Itoa(d.MTU), "--mtu %d must be from %d to %d, or 0 to follow this machine", d.MTU,
			netspec.MinMTU, math.MaxUint16)
	}
	out.MTU, out.ICC, out.BridgeOptions = d.MTU, d.ICC, map[string]string{}
	for _, text := range d.NetworkOpts {
		parts := strings.SplitN(text, "=", 3)
		if len(parts) != 3 {
			return settingError("default-network-opt", text,
				"--default-network-opt %q is not of the form DRIVER=KEY=VALUE, such as bridge=%s=1400", text, netspec.MTUOption)
		}
		driver, key, value := parts[0], parts[1], parts[2]
		if err := netspec.CheckNetworkOption(driver, key, value); err != nil {
			return settingError("default-network-opt", text, "--default-network-opt: %w", err)
		}
		if driver == "bridge" {
			out.BridgeOptions[key] = value
		} else {
			out.OverlayMTU, _ = strconv.Atoi(value) // its only option, which was checked
		}
	}
	return nil
}

// NetworkDefaults returns the default network settings of containers and networks.
func (d *Daemon) NetworkDefaults() (out NetworkDefaults, err error) {
	for _, text := range d.DNS {
		server, err := netip.ParseAddr(strings.TrimSpace(text))
		if err != nil {
			return out, settingError("dns", text, "--dns %q is not an IP address", text)
		}
		out.DNS = append(out.DNS, server)
	}
	for _, text := range d.DNSSearch {
		if text == "" || strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r == ',' || r == ':' || r == '/' }) {
			return out, settingError("dns-search", text, "--dns-search %q is not a domain", text)
		}
	}
	for _, text := range d.DNSOptions {
		if text == "" || strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' }) {
			return out, settingError("dns-opt", text, "--dns-opt %q is not an option, such as timeout:2", text)
		}
	}
	out.Publish, err = netip.ParseAddr(d.IP)
	if err != nil || !out.Publish.Is4() {
		return out, settingError("ip", d.IP, "--ip %q must be an IPv4 address of this machine, or 0.0.0.0 for all", d.IP)
	}
	for _, text := range d.HostGateways {
		a, err := netip.ParseAddr(strings.TrimSpace(text))
		if err != nil {
			return out, settingError("host-gateway-ip", text, "--host-gateway-ip %q is not an IP address", text)
		}
		if slices.ContainsFunc(out.HostGateways, func(other netip.Addr) bool { return other.Is4() == a.Is4() }) {
			return out, settingError("host-gateway-ip", text,
				"--host-gateway-ip %q is a second address of its kind: give one of IPv4 and one of IPv6 at most", text)
		}
		out.HostGateways = append(out.HostGateways, a)
	}
	for _, text := range d.Pools {
		pool, err := subnet.ParsePool(text)
		if err != nil {
			return out, settingError("default-address-pool", text, "--default-address-pool %q %w", text, err)
		}
		out.Pools = append(out.Pools, pool)
	}
	err = d.readLinkDefaults(&out)
	return out, err
}
