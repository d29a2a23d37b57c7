package workload

import (
	"strings"

	"github.com/skep-dev/skep/api"
)

// DefaultsLabel gives a service the defaults that change the meaning of a Docker spec: starting first, and growing restart
// delays. Deployments set it. Its value ends with StopFirstSuffix if the files ask for that order: a stored spec cannot
// tell it from no order.
//
// The label is no part of a revision. Gaining or losing it replaces no task.
const DefaultsLabel = "skep.deploy-defaults"

// StopFirstSuffix ends the value of DefaultsLabel if the service must not start first.
const StopFirstSuffix = ",stop-first"

// OptionalOverlapLabel accompanies StartsBesideLabel on a task that starts first only by default. Its node holds it back
// if it cannot safely run beside the earlier task.
const OptionalOverlapLabel = "skep.optional-overlap"

// ProtectedLabel marks the tasks of a protected service. The kernel prefers other victims.
const ProtectedLabel = "skep.protected"

// IsProtectedTask reports whether a task has ProtectedLabel.
func IsProtectedTask(t *api.Task) bool { return t.GetAnnotations().GetLabels()[ProtectedLabel] != "" }

// HasDefaults reports whether a service has DefaultsLabel.
func HasDefaults(a *api.Annotations) bool { return a.GetLabels()[DefaultsLabel] != "" }

// LeavesOrderOpen reports whether a service has DefaultsLabel, and its files do not ask for stop-first.
func LeavesOrderOpen(a *api.Annotations) bool {
	return HasDefaults(a) && !strings.HasSuffix(a.GetLabels()[DefaultsLabel], StopFirstSuffix)
}

// OverlapsByDefault reports whether a task has OptionalOverlapLabel.
func OverlapsByDefault(t *api.Task) bool {
	return t.GetAnnotations().GetLabels()[OptionalOverlapLabel] != ""
}
