package dataplane

import (
	"net/netip"
	"slices"
	"strconv"

	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/platform/subnet"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Settings are the part of the configuration that may change while the daemon runs.
type Settings struct {
	// Pools supply the subnets of node-local networks; if empty, free private ranges are used.
	Pools []subnet.Pool
	// MTU is that of the local network; zero follows the host's default route.
	MTU int
	// NoICC keeps containers on the network "bridge" from reaching each other, except at published ports.
	NoICC bool
	// BridgeOptions are the options of new bridge networks that do not set them.
	BridgeOptions map[string]string
	// OverlayMTU limits the packets that overlay networks without an MTU option send to other nodes; zero does not.
	OverlayMTU int
}

// Configure changes the settings. Run applies them to running containers at once.
func (d *Dataplane) Configure(s Settings) {
	d.mu.Lock()
	d.settings = s
	d.mu.Unlock()
	wake(d.ended)
}

// separates reports whether the containers of a network must not reach each other. Callers hold mu.
func (d *Dataplane) separates(networkID string) bool {
	icc, err := strconv.ParseBool(d.localNets.Option(networkID, netspec.ICCOption))
	return err == nil && !icc
}

// withHostBinding gives ports without a host address the default binding of the container's first network that has
// one. Ports that are already published (had) keep their address. Callers hold mu.
func (d *Dataplane) withHostBinding(req runtime.SandboxRequest, had []runtime.PortBinding) []runtime.PortBinding {
	var binding netip.Addr
	for _, o := range req.Overlays {
		binding, _ = netip.ParseAddr(d.localNets.Option(o.NetworkID, netspec.HostBindingOption))
		if binding.IsValid() {
			break
		}
	}
	out := slices.Clone(req.Ports)
	for i, p := range out {
		if !p.DefaultIP {
			continue
		}
		same := func(h runtime.PortBinding) bool {
			return h.DefaultIP && h.Protocol == p.Protocol && h.ContainerPort == p.ContainerPort
		}
		if at := slices.IndexFunc(had, same); at >= 0 {
			out[i].HostIP = had[at].HostIP
		} else if binding.IsValid() {
			out[i].HostIP = binding
		}
	}
	return out
}
