package workload

import (
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// RunLabel marks the temporary job of `skep run SERVICE -- COMMAND`. Its value is the name of the service.
const RunLabel = "skep.run"

// AttachLabel marks a one-off command that starts only when its client has attached. Its value is the size of the
// client's terminal, as from AttachValue.
const AttachLabel = RunLabel + ".attach"

// AttachValue returns a value of AttachLabel.
func AttachValue(rows, columns uint32) string { return fmt.Sprintf("%dx%d", rows, columns) }

// AwaitsClient reports whether a task belongs to a one-off command with AttachLabel.
func AwaitsClient(t *api.Task) bool {
	return t.GetServiceAnnotations().GetLabels()[AttachLabel] != "" && OneOffOf(t.GetServiceAnnotations()) != ""
}

// TerminalSize returns the rows and columns in a task's AttachLabel, or zeros.
func TerminalSize(t *api.Task) (size [2]uint) {
	_, _ = fmt.Sscanf(t.GetServiceAnnotations().GetLabels()[AttachLabel], "%dx%d", &size[0], &size[1]) // zero is unknown
	return size
}

// Scheduled reports whether a service is a job with a schedule.
func Scheduled(spec *api.ServiceSpec) bool {
	return model.IsJob(spec) && spec.GetAnnotations().GetLabels()[ScheduleLabel] != ""
}

// OneOffPrefix returns how the names of a service's one-off commands begin.
func OneOffPrefix(service string) string { return fmt.Sprintf("%.53s-run-", service) }

// OneOffOf returns the name of the service whose one-off command has these annotations, or "" for any other service.
func OneOffOf(a *api.Annotations) string {
	if service := a.GetLabels()[RunLabel]; service != "" && strings.HasPrefix(a.GetName(), OneOffPrefix(service)) {
		return service
	}
	return ""
}

// HasRuns reports whether a service is a scheduled job or a one-off command. A record of JobKind then says when it
// runs, and updates of the service neither start nor stop it.
func HasRuns(spec *api.ServiceSpec) bool {
	return Scheduled(spec) || model.IsJob(spec) && OneOffOf(spec.GetAnnotations()) != ""
}
