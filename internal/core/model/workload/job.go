package workload

import (
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// RunLabel marks the temporary job of `skep run SERVICE -- COMMAND`. Its value is the name of the service.
const RunLabel = "skep.run"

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
