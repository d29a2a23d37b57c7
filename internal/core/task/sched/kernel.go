package sched

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// KernelFilter is the name of the filters that reject nodes for missing host features.
const KernelFilter = "Kernel"

// kernels rejects nodes that report a missing host feature that the task needs. There is one filter per feature, so
// that the reason names the missing one.
func kernels(t *api.Task) []filter {
	need := func(name, what, why string) filter {
		label := nodespec.LacksLabel + name
		return filter{
			name:   KernelFilter,
			reason: plural(why + " " + what + ", missing on %s"),
			fits: func(n *node) bool {
				_, lacks := n.GetDescription().GetEngine().GetLabels()[label]
				return !lacks
			},
		}
	}
	out := []filter{need(nodespec.LacksOverlay, "the overlay file system in the kernel", "containers need")}
	overlay, vxlan := false, false
	for _, a := range t.GetNetworks() {
		if model.Overlay(a.GetNetwork()) {
			overlay, vxlan = true, vxlan || netspec.NeedsVXLAN(a.GetNetwork())
		}
	}
	if vxlan {
		out = append(out, need(nodespec.LacksVXLAN, "vxlan in the kernel", "overlay networks need"))
	}
	if overlay || len(t.GetEndpoint().GetPorts()) > 0 {
		out = append(out, need(nodespec.LacksNFTables, "nf_tables in the kernel", "networks need"))
	}
	limits := t.GetSpec().GetResources().GetLimits()
	if limits.GetMemoryBytes() > 0 {
		out = append(out, need(nodespec.LacksMemory, "the cgroup controller for memory", "the memory limit needs"))
	}
	if limits.GetNanoCpus() > 0 {
		out = append(out, need(nodespec.LacksCPU, "the cgroup controller for cpu", "the CPU limit needs"))
	}
	if t.GetSpec().GetContainer().GetPidsLimit() > 0 {
		out = append(out, need(nodespec.LacksPids, "the cgroup controller for pids", "the PID limit needs"))
	}
	return out
}
