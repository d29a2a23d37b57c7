package sched

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/task/constraint"
)

// The filters whose rejections come with shortages.
const (
	resourceFilter = "Resource"
	portFilter     = "HostPort"
)

const (
	readyFilter = "Ready"
	teamFilter  = "Team"
)

// filter is one criterion for rejecting nodes.
type filter struct {
	name string
	// reason formats the explanation for n rejected nodes.
	reason func(n int) string
	// fits reports whether the node may take the task. It is nil if the filter does not apply to the task.
	fits func(*node) bool
}

// pipeline holds the filters for one task, in order.
type pipeline []filter

// newPipeline prepares the filters for a task.
func (s *State) newPipeline(t *api.Task) pipeline {
	all := []filter{
		s.consent(t),
		s.signature(t),
		{readyFilter, plural("%s not available for new tasks"), ready},
		s.outdated(t),
		{resourceFilter, plural("insufficient resources on %s"), resources(t)},
	}
	all = append(all, options(t)...)
	all = append(all, s.teamNodes(t), s.checksRoot(t), s.userNamespace(t), selinux(t), apiSocket(t), gitImage(t), projectVolumes(t))
	all = append(all, s.keptImage(t), interactiveCommand(t), implicitVolumes(t))
	all = append(all, plugins(t)...)
	all = append(all, kernels(t)...)
	all = append(all, s.policies(t), boundPorts(t), s.grantedPaths(t))
	all = append(all, s.affinities(t)...)
	all = append(
		all,
		filter{"Overlay", func(n int) string { return plural(unshared(t) + " and does not reach %s with Docker Engine")(n) }, overlays(t)},
		importedNode(t),
		filter{"Constraint", plural("scheduling constraints not satisfied on %s"), constraints(t.GetSpec().GetPlacement().GetConstraints())},
		filter{"Platform", plural("unsupported platform on %s" + wantedPlatforms(t)), platforms(t)},
		filter{portFilter, plural("host-mode port already in use on %s"), freePorts(t)},
		filter{"MaxReplicas", func(int) string { return "max replicas per node limit exceed" }, maxReplicas(t)},
		filter{"Encryption", func(n int) string {
			return plural("network encryption " + encryption(t) + " not supported on %s")(n)
		}, encrypts(t)},
	)
	all = append(all, s.clusterVolumes(t)...)
	return s.keepGitJob(t, slices.DeleteFunc(all, func(f filter) bool { return f.fits == nil }))
}

func plural(format string) func(int) string {
	return func(n int) string {
		if n == 1 {
			return fmt.Sprintf(format, "1 node")
		}
		return fmt.Sprintf(format, fmt.Sprintf("%d nodes", n))
	}
}

// refusedBy returns the index of the first filter that the node fails, -1 for none.
func (p pipeline) refusedBy(n *node) int {
	for i := range p {
		if !p[i].fits(n) {
			return i
		}
	}
	return -1
}

// explain formats the per-filter counts of rejected nodes as the task's error message.
func (p pipeline) explain(counts []int) string {
	type part struct {
		text  string
		count int
	}
	var parts []part
	for i, n := range counts {
		if n > 0 {
			parts = append(parts, part{p[i].reason(n), n})
		}
	}
	if len(parts) == 0 {
		return model.NoSuitableNode
	}
	slices.SortStableFunc(parts, func(a, b part) int { return cmp.Compare(b.count, a.count) })
	texts := make([]string, len(parts))
	for i := range parts {
		texts[i] = parts[i].text
	}
	return model.NoSuitableNode + " (" + strings.Join(texts, "; ") + ")"
}

// runsSkep rejects Docker Engines, and nodes that have not described themselves.
func runsSkep(n *node) bool { return n.outdated || feature.Supported(n.GetDescription()) }

func ready(n *node) bool { return model.TakesTasks(n.Node) }

func resources(t *api.Task) func(*node) bool {
	want := t.GetSpec().GetResources().GetReservations()
	if want.GetNanoCpus() == 0 && want.GetMemoryBytes() == 0 && len(want.GetGeneric()) == 0 {
		return nil
	}
	kinds := amounts(want.GetGeneric())
	return func(n *node) bool {
		lacksCPU := want.GetNanoCpus() > n.cpu && want.GetNanoCpus() > 0
		lacksMemory := want.GetMemoryBytes() > n.memory && want.GetMemoryBytes() > 0
		if lacksCPU || lacksMemory {
			return false
		}
		for _, k := range kinds {
			if k.value > n.generic[k.kind].free() {
				return false
			}
		}
		return true
	}
}

// amount is how much of one kind of generic resource a task reserves.
type amount struct {
	kind  string
	value int64
}

// amounts sums reservations by kind, in order of first appearance.
func amounts(list []*api.GenericResource) []amount {
	var out []amount
	for _, g := range list {
		d := g.GetDiscreteResourceSpec()
		if d.GetValue() <= 0 {
			continue
		}
		at := slices.IndexFunc(out, func(a amount) bool { return a.kind == d.GetKind() })
		if at < 0 {
			out = append(out, amount{d.GetKind(), d.GetValue()})
			continue
		}
		out[at].value += d.GetValue()
	}
	return out
}

// plugins rejects nodes without the drivers that a task needs. There is one filter per driver, so that the reason
// names the missing one. A node that has not described its engine is assumed to have all drivers.
func plugins(t *api.Task) []filter {
	var out []filter
	need := func(kind, name string, fits func(*api.EngineDescription) bool) {
		out = append(out, filter{
			"Plugin", plural(fmt.Sprintf("missing %s %q on %%s", kind, strings.ReplaceAll(name, "%", "%%"))),
			func(n *node) bool {
				engine := n.GetDescription().GetEngine()
				return engine == nil || fits(engine)
			},
		})
	}
	for _, m := range t.GetSpec().GetContainer().GetMounts() {
		name := m.GetVolumeOptions().GetDriverConfig().GetName()
		if imagespec.MountedImage(m) != "" || name == imagespec.PluginRuntime {
			what := "image mounts"
			if name == imagespec.PluginRuntime {
				what = "plugin services"
			}
			out = append(out, filter{"Plugin", plural(what + " are not supported by the version on %s"), func(n *node) bool {
				return n.GetDescription().GetEngine() == nil || hasPlugin(n.GetDescription().GetEngine(), "Volume", name)
			}})
			continue
		}
		if m.GetType() == api.Mount_VOLUME && name != "" && name != "local" {
			need("volume plugin", name, func(e *api.EngineDescription) bool { return hasPlugin(e, "Volume", name) })
		}
	}
	for _, a := range t.GetNetworks() {
		name := a.GetNetwork().GetDriverState().GetName()
		if name != "" && name != "overlay" {
			need("network plugin", name, func(e *api.EngineDescription) bool {
				return hasPlugin(e, "Network", name)
			})
		}
	}
	if log := t.GetLogDriver().GetName(); log != "" && log != "none" {
		need("log driver", log, func(e *api.EngineDescription) bool {
			listsLogDrivers := slices.ContainsFunc(e.GetPlugins(), func(p *api.PluginDescription) bool { return p.GetType() == "Log" })
			return !listsLogDrivers || hasPlugin(e, "Log", log)
		})
	}
	return out
}

func hasPlugin(e *api.EngineDescription, kind, name string) bool {
	return slices.ContainsFunc(e.GetPlugins(), func(p *api.PluginDescription) bool {
		return p.GetType() == kind && (p.GetName() == name || p.GetName() == name+":latest")
	})
}

// unshared names the first of a task's overlay networks that Docker Engines cannot join, with the reason. It returns
// "" if there is none.
func unshared(t *api.Task) string {
	for _, a := range t.GetNetworks() {
		n := a.GetNetwork()
		if why := netspec.Unshared(n); why != "" && model.Overlay(n) {
			return "network " + n.GetSpec().GetAnnotations().GetName() + " " + why
		}
	}
	return ""
}

// overlays rejects Docker Engines for a task on a network that they cannot join.
func overlays(t *api.Task) func(*node) bool {
	if unshared(t) == "" {
		return nil
	}
	return func(n *node) bool { return !model.Foreign(n.GetDescription()) }
}

func constraints(list []string) func(*node) bool {
	if len(list) == 0 {
		return nil
	}
	parsed, err := constraint.ParseConstraints(list)
	if err != nil { // never accepted by the API; nothing can satisfy it
		return func(*node) bool { return false }
	}
	return func(n *node) bool { return constraint.MatchAll(parsed, n.Node) }
}

// importedNode repeats the constraint that keeps an imported service on its node, to say where that comes from.
func importedNode(t *api.Task) filter {
	id := adoptedspec.Node(adoptedspec.OfTask(t))
	if id == "" {
		return filter{}
	}
	why := func(n int) string {
		return plural("scheduling constraints not satisfied on %s")(n) + ": the import has added " + adoptedspec.Constraint(id) +
			", see `skep explain " + t.GetServiceAnnotations().GetName() + "`"
	}
	return filter{"Constraint", why, constraints([]string{adoptedspec.Constraint(id)})}
}

func platforms(t *api.Task) func(*node) bool {
	list := t.GetSpec().GetPlacement().GetPlatforms()
	if len(list) == 0 {
		return nil
	}
	return func(n *node) bool {
		have := n.GetDescription().GetPlatform()
		return have != nil && slices.ContainsFunc(list, func(p *api.Platform) bool {
			return (p.GetOs() == "" || strings.EqualFold(p.GetOs(), have.GetOs())) &&
				(p.GetArchitecture() == "" || model.Architecture(p.GetArchitecture()) == model.Architecture(have.GetArchitecture()))
		})
	}
}

// wantedPlatforms returns a format string suffix that lists the platforms of a task's image.
func wantedPlatforms(t *api.Task) string {
	var names []string
	for _, p := range t.GetSpec().GetPlacement().GetPlatforms() {
		name := cmp.Or(strings.ToLower(p.GetOs()), "any") + "/" + cmp.Or(model.Architecture(p.GetArchitecture()), "any")
		if p.GetOs() != "unknown" && !slices.Contains(names, name) { // attestations have no platform
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return ": the image is for " + strings.ReplaceAll(strings.Join(names, ", "), "%", "%%")
}

func freePorts(t *api.Task) func(*node) bool {
	want := hostPorts(t)
	if len(want) == 0 {
		return nil
	}
	return func(n *node) bool {
		for _, p := range want {
			if n.ports[p] > 0 {
				return false
			}
		}
		return true
	}
}

// boundPorts rejects nodes that would ignore a task's port bindings and publish its ports on every address.
func boundPorts(t *api.Task) filter {
	if bound, err := ports.ReadBindings(t.GetServiceAnnotations().GetLabels()); err == nil && len(bound) == 0 {
		return filter{}
	}
	return filter{"Option", plural("Docker Engine ignores the label " + netspec.PublishAddressLabel + " on %s"), runsSkep}
}

func maxReplicas(t *api.Task) func(*node) bool {
	most := t.GetSpec().GetPlacement().GetMaxReplicas()
	if most == 0 {
		return nil
	}
	return func(n *node) bool { return uint64(n.byService[t.GetServiceId()]) < most }
}

// encryption lists the distinct encryption methods of a task's networks.
func encryption(t *api.Task) string {
	var methods []string
	for _, a := range t.GetNetworks() {
		if n := a.GetNetwork(); netspec.Encrypted(n) {
			how, _ := netspec.Encryption(n)
			methods = append(methods, how)
		}
	}
	slices.Sort(methods)
	return strings.Join(slices.Compact(methods), ", ")
}

// encrypts rejects nodes that do not support the encryption method of one of a task's networks. That includes Docker
// Engines, which advertise none.
func encrypts(t *api.Task) func(*node) bool {
	if !slices.ContainsFunc(t.GetNetworks(), func(a *api.NetworkAttachment) bool { return netspec.Encrypted(a.GetNetwork()) }) {
		return nil
	}
	return func(n *node) bool {
		for _, a := range t.GetNetworks() {
			if how, _ := netspec.Encryption(a.GetNetwork()); netspec.Encrypted(a.GetNetwork()) && !netspec.CanEncrypt(n.Node, how) {
				return false
			}
		}
		return true
	}
}
