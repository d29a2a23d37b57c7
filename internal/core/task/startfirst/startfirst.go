// Package startfirst decides whether a service starts first by default, so that two copies of it run during a release. It
// judges specs and tasks; the node of the new task checks the image and the memory. Its functions are pure.
package startfirst

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// Notice says what starting first by default means, and how to prevent it.
const Notice = "two copies overlap while the new one starts. If the program has its own scheduler, or must not run twice for " +
	"another reason, set `order: stop-first` below deploy.update_config, at the cost of an outage in each release"

// ByDefault reports whether a service leaves its order open, has an HTTPS route, and can run twice.
func ByDefault(spec *api.ServiceSpec) bool {
	a := spec.GetAnnotations()
	return workload.LeavesOrderOpen(a) && a.GetLabels()[routespec.RouteLabel] != "" && !workload.RunsToCompletion(spec) &&
		canRunTwice(a, spec.GetTask(), spec.GetEndpoint())
}

// Allows reports whether a task, which may be of an earlier revision, lets its replacement start beside it by default.
// n is its node, or nil.
func Allows(t *api.Task, n *api.Node) bool {
	onHostNetwork := slices.ContainsFunc(t.GetNetworks(), func(a *api.NetworkAttachment) bool {
		return model.NameOf(a.GetNetwork()) == "host"
	})
	return IsCheckedBy(n) && !onHostNetwork && canRunTwice(t.GetServiceAnnotations(), t.GetSpec(), t.GetEndpoint().GetSpec())
}

// IsCheckedBy reports whether a node checks the image and the memory. One that is nil runs nothing, and need not.
func IsCheckedBy(n *api.Node) bool {
	return n == nil || feature.Supported(n.GetDescription())
}

func canRunTwice(a *api.Annotations, task *api.TaskSpec, endpoint *api.EndpointSpec) bool {
	hasHostPort := slices.ContainsFunc(endpoint.GetPorts(), func(p *api.PortConfig) bool { return p.GetPublishMode() == api.PortConfig_HOST })
	return !hasHostPort && !volumespec.Fenced(a) && !slices.ContainsFunc(task.GetContainer().GetMounts(), storesData) && !usesDevices(a, task)
}

func storesData(m *api.Mount) bool {
	return !m.GetReadonly() && m.GetType() != api.Mount_TMPFS && imagespec.MountedImage(m) == ""
}

func usesDevices(a *api.Annotations, task *api.TaskSpec) bool {
	o, err := containeropt.ReadOptions(a.GetLabels())
	if err != nil {
		return true
	}
	reservesDevices := len(task.GetResources().GetReservations().GetGeneric()) > 0
	return reservesDevices || o.Privileged || len(o.Devices)+len(o.CDI)+len(o.DeviceRules) > 0 || o.GPUs != nil || o.MAC != ""
}
