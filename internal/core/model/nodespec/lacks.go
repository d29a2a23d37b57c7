package nodespec

import (
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
)

// LacksLabel is the prefix of the engine labels that report missing host features. The feature's name follows the
// prefix, and the value explains what does not work, why, and how to fix it.
const LacksLabel = "skep.lacks."

// The names of missing features that follow LacksLabel. Other names exist, but are only informational.
const (
	LacksVXLAN    = "vxlan"
	LacksNFTables = "nftables"
	LacksOverlay  = "overlayfs"
	LacksMemory   = "memory"
	LacksCPU      = "cpu"
	LacksPids     = "pids"
	LacksFirewall = "firewall" // the firewall blocks required traffic
	LacksPorts    = "ports"    // ports that the routing mesh needs are unavailable
	LacksSpace    = "space"    // the disk of the data root is full, or nearly
)

// Lack is a feature that a node's host is missing.
type Lack struct {
	Name string
	// Text says what does not work, why, and what to do.
	Text string
}

// OfNetworks reports whether the missing feature breaks container networking.
func (l Lack) OfNetworks() bool {
	return slices.Contains([]string{LacksVXLAN, LacksNFTables, LacksFirewall, LacksPorts}, l.Name)
}

// OfTasks reports whether the missing feature makes the scheduler reject the node for some tasks.
func (l Lack) OfTasks() bool {
	return slices.Contains([]string{LacksVXLAN, LacksNFTables, LacksOverlay, LacksMemory, LacksCPU, LacksPids}, l.Name)
}

// Lacks returns the missing features that a node reports, sorted by name.
func Lacks(d *api.NodeDescription) []Lack {
	var out []Lack
	labels := d.GetEngine().GetLabels()
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if name, ok := strings.CutPrefix(key, LacksLabel); ok {
			out = append(out, Lack{name, labels[key]})
		}
	}
	return out
}
