package ops

import (
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/core/model"
)

// WriterWarnings warns of a service whose old and new task write to the same storage during an update or rollback.
func WriterWarnings(spec *api.ServiceSpec) []string {
	if isJob(spec) || spec.GetAnnotations().GetLabels()[model.FenceLabel] == "true" { // these never start first
		return nil
	}
	var during string
	switch {
	case spec.GetUpdate().GetOrder() == api.UpdateConfig_START_FIRST:
		during = "an update"
	case spec.GetRollback().GetOrder() == api.UpdateConfig_START_FIRST:
		during = "a rollback"
	default:
		return nil
	}
	var shared []string
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		source := m.GetSource()
		switch {
		case m.GetReadonly() || model.MountedImage(m) != "":
		case source == "" || strings.Contains(source, ".Task.ID") || strings.Contains(source, ".Task.Name"): // one per task
		case m.GetType() == api.Mount_BIND && !strings.HasSuffix(source, ".sock"):
			shared = append(shared, "bind mount "+source)
		case m.GetType() == api.Mount_VOLUME || m.GetType() == api.Mount_CLUSTER:
			shared = append(shared, "volume "+source)
		}
	}
	if len(shared) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("service %s has order start-first and a writable %s: during %s two tasks write to it at once, "+
		"which corrupts a database. Use order stop-first, or mount it read-only",
		spec.GetAnnotations().GetName(), strings.Join(shared, " and "), during)}
}
