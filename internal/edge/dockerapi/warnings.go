package dockerapi

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// serviceWarnings returns the warnings about a service that the leader has stored. old is nil for a new service.
// Docker's RPCs have no field for warnings, so this manager computes them.
func (a *API) serviceWarnings(ctx context.Context, c api.ControlClient, old, spec *api.ServiceSpec) []string {
	warnings := append(driverWarnings(ctx, c, spec), reachWarnings(ctx, c, spec, old == nil)...)
	if cursor, err := a.manager.Follow(); err == nil {
		warnings = append(warnings, warning.Texts(admission.Warnings(cursor.Snapshot(), old, spec))...)
	}
	return warnings
}

// driverWarnings warns of volume and log drivers that no node has, and of options that the volume driver local
// does not have. The service is accepted, as Docker does: a node with the plugin may join.
func driverWarnings(ctx context.Context, c api.ControlClient, spec *api.ServiceSpec) (out []string) {
	type driver struct{ kind, plugin, name string }
	var wanted []driver
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		config := m.GetVolumeOptions().GetDriverConfig()
		d := driver{"volume driver", "Volume", config.GetName()}
		switch {
		case m.GetType() != api.Mount_VOLUME, d.name == imagespec.PluginRuntime:
		case d.name == "" || d.name == "local":
			// A template gets its value with the task.
			if err := docker.CheckVolumeOptions(config.GetOptions()); err != nil && !strings.Contains(config.GetOptions()["size"], "{{") {
				out = append(out, fmt.Sprintf("no task can start with volume %s: %v", m.GetSource(), err))
			}
		case !slices.Contains(wanted, d):
			wanted = append(wanted, d)
		}
	}
	if name := spec.GetTask().GetLogDriver().GetName(); name != "" && !slices.Contains(docker.LogDrivers(), name) {
		wanted = append(wanted, driver{"log driver", "Log", name})
	}
	if len(wanted) == 0 {
		return out
	}
	nodes, err := c.ListNodes(ctx, new(api.ListNodesRequest))
	if err != nil {
		return out // the warning is optional; pending tasks report missing drivers
	}
	for _, d := range wanted {
		if have, known := drivers(nodes.GetNodes(), d.plugin); known && !slices.Contains(have, d.name) &&
			!slices.Contains(have, d.name+":latest") {
			out = append(out, fmt.Sprintf("no node has the %s %q, so the tasks wait for one that has it. The nodes have: %s",
				d.kind, d.name, strings.Join(have, ", ")))
		}
	}
	return out
}

// drivers returns the names of the nodes' plugins of a kind. The list is known only if every node reports some.
func drivers(nodes []*api.Node, kind string) (names []string, known bool) {
	for _, n := range nodes {
		reports := false
		for _, p := range n.GetDescription().GetEngine().GetPlugins() {
			if p.GetType() == kind {
				names, reports = append(names, p.GetName()), true
			}
		}
		if !reports {
			return nil, false
		}
	}
	slices.Sort(names)
	return slices.Compact(names), len(nodes) > 0
}

// reachWarnings warns of unknown services in the label skep.reach. For a new service it skips those of the same
// stack, which the next requests may create.
func reachWarnings(ctx context.Context, c api.ControlClient, spec *api.ServiceSpec, fresh bool) (out []string) {
	a := spec.GetAnnotations()
	stack := stackname.OfService(a)
	sources, err := netpolicy.ParseSources(a.GetLabels()[netspec.ReachLabel], stack)
	if err != nil {
		return nil // the service is refused for it
	}
	for _, s := range sources {
		if s.Service == "" || fresh && stackname.Contains(stack, s.Service) {
			continue
		}
		names := []string{s.Service}
		if stack == "" { // a team's service has a stack even without the label
			for _, candidate := range stackname.Candidates(a.GetName()) {
				names = append(names, candidate+"_"+s.Service)
			}
		}
		found, err := c.ListServices(ctx, &api.ListServicesRequest{Filters: &api.ListServicesRequest_Filters{Names: names}})
		if err == nil && len(found.GetServices()) == 0 {
			out = append(out, fmt.Sprintf("label %s lets the service %s in, but there is none of this name yet", netspec.ReachLabel, s.Service))
		}
	}
	return out
}
