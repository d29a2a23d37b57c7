package admission

import (
	"context"
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/affinity"
	"github.com/skep-dev/skep/internal/core/task/rebalance"
)

// checkMoves refuses the labels for moves and canaries on services that they cannot work for. A fault that is already
// stored blocks no other change.
func checkMoves(ctx context.Context, s *store.Snapshot, old, service *api.Service) error {
	if restores(ctx) {
		return nil
	}
	why := unsuitable(service)
	if why == unsuitable(old) {
		why = ""
	}
	if why == "" && affinity.Labeled(service) && !sameLabels(old, service, workload.WithLabel, workload.ApartLabel, stackname.Label) {
		if err := affinity.Check(s, service); err != nil {
			why = err.Error()
		}
	}
	if why != "" {
		return model.Invalidf("service %s: %s", model.NameOf(service), why)
	}
	return nil
}

func sameLabels(a, b *api.Service, keys ...string) bool {
	return !slices.ContainsFunc(keys, func(key string) bool {
		return a.GetSpec().GetAnnotations().GetLabels()[key] != b.GetSpec().GetAnnotations().GetLabels()[key]
	})
}

// unsuitable returns why a label contradicts the rest of a service, or "".
func unsuitable(service *api.Service) string {
	spec := service.GetSpec()
	a := spec.GetAnnotations()
	for _, key := range []string{workload.CanaryLabel, workload.MinReadyLabel} {
		if _, set := a.GetLabels()[key]; set && spec.GetReplicated() == nil {
			return "label " + key + " applies only to replicated services: remove it"
		}
	}
	if why := rebalance.Stateful(spec); why != "" && a.GetLabels()[workload.RebalanceLabel] == "true" {
		return "label " + workload.RebalanceLabel + " would never move a task, because " + why + ": remove the label"
	}
	if a.GetLabels()[workload.RollbackLabel] != "" && stackname.FromLabel(a) == "" {
		return "label " + workload.RollbackLabel + " applies only to the services of a stack: remove it"
	}
	canary, ok := workload.CanaryOf(a)
	const beside = "label " + workload.CanaryLabel + " runs new tasks beside the old ones, which "
	switch {
	case !ok:
	case volumespec.Fenced(a):
		return beside + "the label " + volumespec.FenceLabel + " forbids: remove one of them"
	case volumespec.Stays(a):
		return beside + "would share the data that the label " + volumespec.StayLabel + " protects: remove one of them"
	case slices.ContainsFunc(spec.GetEndpoint().GetPorts(), func(p *api.PortConfig) bool { return p.GetPublishMode() == api.PortConfig_HOST }):
		return beside + "a port in host mode prevents: publish it in ingress mode"
	case volumespec.HasWritableMount(spec.GetTask()) && !workload.MovesStartFirst(spec):
		return beside + "would write to the same volume or bind mount: mount it read-only, or accept that with the update order start-first"
	case canary.Share > 0 && !routes.Labeled(service):
		return fmt.Sprintf("share=%d%% in label %s needs the HTTPS router: add the label %s, or remove share",
			canary.Share, workload.CanaryLabel, routes.Label)
	}
	return ""
}

// moveWarnings warns of labels that are valid, but do not do what they appear to.
func moveWarnings(s *store.Snapshot, spec *api.ServiceSpec) []string {
	var list []string
	a := spec.GetAnnotations()
	if stackname.OfService(a) == "" { // the partner in a stack may be created next
		for _, text := range affinity.Missing(spec, affinity.ExistsIn(s)) {
			list = append(list, "service "+a.GetName()+": "+text)
		}
	}
	if least := workload.MinReady(a); least > 0 && uint64(least) >= spec.GetReplicated().GetReplicas() && !workload.MovesStartFirst(spec) {
		list = append(list, fmt.Sprintf("service %s: %s=%d lets none of its %d tasks stop, so `skep drain` cannot move them: "+
			"set the update order to start-first, or add replicas", a.GetName(), workload.MinReadyLabel, least, spec.GetReplicated().GetReplicas()))
	}
	rollsBack := a.GetLabels()[workload.CanaryLabel] != "" || spec.GetUpdate().GetFailureAction() == api.UpdateConfig_ROLLBACK
	switch value := a.GetLabels()[workload.RollbackLabel]; {
	case value == history.RollbackRerun && !workload.RunsToCompletion(spec) && model.RestartCondition(spec.GetTask()) == api.RestartPolicy_ANY:
		list = append(list, fmt.Sprintf("service %s: label %s=%s has no effect on a service that is no job or migration: remove it",
			a.GetName(), workload.RollbackLabel, value))
	case value == history.RollbackStack && !rollsBack:
		list = append(list, fmt.Sprintf("service %s: label %s has no effect without an automatic rollback: "+
			"set the update's failure action to rollback", a.GetName(), workload.RollbackLabel))
	}
	return list
}

// checkDrain refuses a drain label that `skep drain` has not set.
func checkDrain(_ context.Context, _ *store.Snapshot, e model.Event) error {
	old, _ := e.Old.(*api.Node)
	n, _ := e.New.(*api.Node)
	switch drain := nodespec.DrainOf(n); drain {
	case "", nodespec.DrainOf(old), nodespec.DrainPaced, nodespec.DrainForced:
		return nil
	default:
		return model.Invalidf("node %s: label %s is set by `skep drain`: remove it", model.NodeName(n), nodespec.DrainLabel)
	}
}
