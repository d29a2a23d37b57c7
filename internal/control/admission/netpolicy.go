package admission

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/featurelevel"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/netspec"
	"github.com/skep-dev/skep/internal/core/store"
)

// ValidateClosed rejects settings that appear to close a network but would have no effect.
func ValidateClosed(spec *api.NetworkSpec) error {
	name := spec.GetAnnotations().GetName()
	if _, on := spec.GetDriverConfig().GetOptions()[netspec.ClosedLabel]; on {
		return model.Invalidf("network %s: %s is a label, not an option of the driver: use --label %s=true",
			name, netspec.ClosedLabel, netspec.ClosedLabel)
	}
	if spec.GetAnnotations().GetLabels()[netspec.ClosedLabel] == "true" && spec.GetIngress() {
		return model.Invalidf("network %s: the network of the routing mesh cannot be closed: close the networks that services have in common",
			name)
	}
	return nil
}

// AwaitNetPolicy waits until all managers know the labels of network policies, if there are any.
func AwaitNetPolicy(ctx context.Context, state replica.State, a *api.Annotations) {
	for _, l := range []string{netspec.ClosedLabel, netspec.ReachLabel, netspec.EgressLabel} {
		if a.GetLabels()[l] != "" {
			featurelevel.Await(ctx, state, feature.LevelPolicies)
			return
		}
	}
}

// checkNetPolicy rejects network policies that not all managers support, and those that cannot be enforced.
// It checks one event of a write.
func checkNetPolicy(_ context.Context, s *store.Snapshot, e model.Event) error {
	switch now := e.New.(type) {
	case *api.Network:
		old, _ := e.Old.(*api.Network)
		if netspec.Closed(now) && !netspec.Closed(old) {
			return featurelevel.Require(s, feature.LevelPolicies, "closed networks")
		}
	case *api.Service:
		old, _ := e.Old.(*api.Service)
		labels, before := now.GetSpec().GetAnnotations().GetLabels(), old.GetSpec().GetAnnotations().GetLabels()
		for _, l := range []string{netspec.ReachLabel, netspec.EgressLabel} {
			if labels[l] != "" && before[l] == "" {
				if err := featurelevel.Require(s, feature.LevelPolicies, "the label "+l); err != nil {
					return err
				}
			}
		}
		if labels[netspec.EgressLabel] != "" && slices.ContainsFunc(model.NetworksOf(now.GetSpec()), func(a *api.NetworkAttachmentConfig) bool {
			return s.Network(a.GetTarget()).GetSpec().GetAnnotations().GetName() == "host"
		}) {
			return model.Invalidf("service %s: label %s has no effect on the host network: remove the label or use another network",
				now.GetSpec().GetAnnotations().GetName(), netspec.EgressLabel)
		}
	}
	return nil
}
