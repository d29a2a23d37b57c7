package admission

import (
	"context"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/jobs"
)

type oneOffKey struct{}

// OneOff marks a write that creates a one-off command from a service, whose images the user may already use.
func OneOff(ctx context.Context) context.Context {
	return context.WithValue(SkipImageAccess(ctx), oneOffKey{}, true)
}

// checkJob refuses schedule labels that cannot work. It also reserves the label of one-off commands, with which a job
// passes network policies as another service.
func checkJob(ctx context.Context, _ *store.Snapshot, old, service *api.Service) error {
	spec, name := service.GetSpec(), model.NameOf(service)
	if is := spec.GetAnnotations().GetLabels()[workload.RunLabel]; is != old.GetSpec().GetAnnotations().GetLabels()[workload.RunLabel] &&
		ctx.Value(oneOffKey{}) == nil && (is != "" || workload.HasRuns(old.GetSpec())) {
		return model.Invalidf("service %s: label %s cannot be set or changed: use `skep run SERVICE -- COMMAND`", name, workload.RunLabel)
	}
	err := jobs.Check(spec)
	if err == nil || restores(ctx) {
		return nil
	}
	if stored := jobs.Check(old.GetSpec()); stored != nil && stored.Error() == err.Error() {
		return nil
	}
	return model.Invalidf("service %s: %v", name, err)
}

// cronjobWarnings translates the labels of the add-on swarm-cronjob.
func cronjobWarnings(spec *api.ServiceSpec) []string {
	if advice := jobs.CronjobAdvice(spec.GetAnnotations().GetLabels()); advice != "" {
		return []string{"service " + spec.GetAnnotations().GetName() + ": " + advice}
	}
	return nil
}
