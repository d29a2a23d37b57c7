package admission

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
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

// checkEgress rejects a restriction of egress that cannot be enforced.
func checkEgress(_ context.Context, s *store.Snapshot, _, service *api.Service) error {
	spec := service.GetSpec()
	isHost := func(a *api.NetworkAttachmentConfig) bool {
		return s.Network(a.GetTarget()).GetSpec().GetAnnotations().GetName() == "host"
	}
	if spec.GetAnnotations().GetLabels()[netspec.EgressLabel] != "" && slices.ContainsFunc(model.NetworksOf(spec), isHost) {
		return model.Invalidf("service %s: label %s has no effect on the host network: remove the label or use another network",
			model.NameOf(service), netspec.EgressLabel)
	}
	return nil
}
