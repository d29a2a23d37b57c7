package dataplane

import (
	"github.com/vishvananda/netlink"

	"github.com/skep-dev/skep/internal/core/model"
)

const (
	macvlanDriver = "macvlan"
	modeOption    = "macvlan_mode"
	passthru      = "passthru"
)

func macvlanModes() map[string]netlink.MacvlanMode {
	return map[string]netlink.MacvlanMode{
		"": netlink.MACVLAN_MODE_BRIDGE, "bridge": netlink.MACVLAN_MODE_BRIDGE, "private": netlink.MACVLAN_MODE_PRIVATE,
		"vepa": netlink.MACVLAN_MODE_VEPA, passthru: netlink.MACVLAN_MODE_PASSTHRU,
	}
}

// chooseMacvlan reads the options of a new network with the driver macvlan. Callers hold mu.
func (d *Dataplane) chooseMacvlan(b *bridge) error {
	mode := b.Options[modeOption]
	if _, known := macvlanModes()[mode]; !known {
		return model.Errorf(model.Invalid, "requested macvlan mode '%s' is not valid, 'bridge' mode is the macvlan driver default", mode)
	}
	for _, other := range d.bridges {
		if b.Parent != "" && other.Parent == b.Parent && (mode == passthru || other.Options[modeOption] == passthru) {
			return model.Errorf(model.Denied, "network %s: macvlan network %s is already using parent interface %s, and mode passthru allows only one", b.Name, other.Name, b.Parent)
		}
	}
	return nil
}

// addMacvlan makes a container's interface with an address of its own behind the parent.
func (d *Dataplane) addMacvlan(b *bridge, p *port, attrs netlink.LinkAttrs) error {
	mac := hardwareOf(p.overlay)
	attrs.HardwareAddr = mac[:]
	return d.host.LinkAdd(&netlink.Macvlan{LinkAttrs: attrs, Mode: macvlanModes()[b.Options[modeOption]]})
}
