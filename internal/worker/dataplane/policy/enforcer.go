package policy

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/fastpath"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// Config configures an Enforcer.
type Config struct {
	// Host is the host's network namespace, and Bridge the name of the local network's bridge in it.
	Host   netns.NsHandle
	Bridge string
	// NamespacePath returns where a container's network namespace is mounted.
	NamespacePath func(containerID string) string
	// NoFastPath makes nftables filter all packets: no BPF program is loaded.
	NoFastPath bool
	// FastPathActive is set to 1 while the fast path is in use, else to 0.
	FastPathActive prometheus.Gauge
	Log            *slog.Logger
}

// Plan is what network policies apply to on this node.
type Plan struct {
	// State supplies the policies.
	State *netplan.State
	// Ports are the containers' links to closed networks, by switch. The links need not exist yet.
	Ports map[*kernel.Switch][]Port
	// Egress are the links to the local network of the containers that policies apply to.
	Egress []EgressLink
	// Switches returns all switches in use, with or without Ports. It is called only if rules may have to be removed.
	Switches func() map[*kernel.Switch]bool
}

// Enforcer keeps the kernel's policy tables and the fast path in line with a Plan. It is not safe for concurrent use.
type Enforcer struct {
	cfg        Config
	guarded    map[*kernel.Switch]*switchRules
	egress     egressTables
	fast       *fastpath.Path // nil while it is not in use
	fastFailed time.Time      // when it last failed; zero while it works
}

// switchRules is the policy table of one switch. Without rules, the switch is known to have no table.
type switchRules struct {
	rules nft.Watched
	// ports and guards are what the rules were built from.
	ports  []Port
	guards []*netplan.Guard
}

// egressTables are the policy tables in the host's namespace.
type egressTables struct {
	frames, packets nft.Watched
	absent          bool // they are known not to exist
}

// NewEnforcer returns an Enforcer. It does not change the kernel.
func NewEnforcer(cfg Config) *Enforcer {
	return &Enforcer{cfg: cfg, guarded: map[*kernel.Switch]*switchRules{}}
}

// Ensure reconciles all policy rules, or only compares them if x.Repair is not set. It must run before containers'
// links are created, so that no packet bypasses the rules.
func (e *Enforcer) Ensure(plan Plan, x *kernel.Report) error {
	errs := []error{e.removeUnused(plan, x)}
	for f, ports := range plan.Ports {
		g := e.guarded[f]
		if g == nil {
			g = &switchRules{}
			e.guarded[f] = g
		}
		guards := guardsOf(plan.State, ports)
		if !x.Whole && slices.Equal(g.ports, ports) && slices.Equal(g.guards, guards) {
			continue
		}
		g.ports, g.guards = ports, guards
		err := g.rules.Follow(f.NS, switchRuleset(f.Routed, ports, guards), x, "network policies")
		if err != nil {
			g.ports = nil // retried by the next call
		}
		errs = append(errs, err)
	}
	errs = append(errs, e.EnsureEgress(plan.Egress, x))
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("enforce network policies: %w", err)
	}
	return nil
}

// guardsOf returns the policies that protect ports.
func guardsOf(want *netplan.State, ports []Port) []*netplan.Guard {
	type service struct{ network, id string }
	of := map[service]bool{}
	for _, p := range ports {
		of[service{p.Network, p.Service}] = true
	}
	out := make([]*netplan.Guard, 0, len(of))
	order := func(a, b service) int { return cmp.Or(cmp.Compare(a.network, b.network), cmp.Compare(a.id, b.id)) }
	for _, s := range slices.SortedFunc(maps.Keys(of), order) {
		out = append(out, want.Guard(s.network, s.id))
	}
	return out
}

// removeUnused removes the tables of switches without guarded ports, including those that a previous process left.
func (e *Enforcer) removeUnused(plan Plan, x *kernel.Report) error {
	if !x.Repair || !x.Whole && len(e.guarded) == 0 {
		return nil
	}
	inUse := plan.Switches() // the others were deleted with their tables
	maps.DeleteFunc(e.guarded, func(f *kernel.Switch, _ *switchRules) bool { return !inUse[f] })
	var errs []error
	for f := range inUse {
		g := e.guarded[f]
		if plan.Ports[f] != nil || g != nil && g.rules.Rules == nil || g == nil && !x.Whole {
			continue
		}
		errs = append(errs, (&nft.Ruleset{Table: switchTable(f.Routed)}).Remove(f.NS))
		e.guarded[f] = &switchRules{}
	}
	return errors.Join(errs...)
}

// EnsureEgress is the part of Ensure that concerns the local network. It must run before containers are linked to
// that network.
func (e *Enforcer) EnsureEgress(links []EgressLink, x *kernel.Report) error {
	host := e.cfg.Host
	frames, packets := hostTables(e.cfg.Bridge)
	if len(links) == 0 {
		if !x.Repair || e.egress.absent {
			return nil
		}
		e.egress = egressTables{absent: true}
		return errors.Join((&nft.Ruleset{Table: frames}).Remove(host), (&nft.Ruleset{Table: packets}).Remove(host))
	}
	e.egress.absent = false
	if err := errors.Join(
		e.egress.frames.Follow(host, frameRuleset(frames, links), x, "network policies"),
		e.egress.packets.Follow(host, packetRuleset(packets, e.cfg.Bridge, links), x, "network policies"),
	); err != nil {
		return fmt.Errorf("enforce egress policies: %w", err)
	}
	return nil
}
