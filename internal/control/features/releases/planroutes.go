package releases

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// takeRoutes takes the routes that the deployment moves from the services that are not in its files.
func (t *stackTrial) takeRoutes() error {
	if t.rollback || !gitsource.TakesRoutes(t.stack, wire.PrincipalOf(t.ctx).GetWho(), false) {
		return nil
	}
	var asked []map[string]string
	for _, spec := range t.asked {
		asked = append(asked, spec.GetAnnotations().GetLabels())
	}
	for s := range t.before.ServicesOfStack(t.stack) {
		name := model.NameOf(s)
		if t.asks(name) || slices.Contains(t.inactive, name) || !routes.AreTaken(s.GetSpec().GetAnnotations().GetLabels(), asked) {
			continue
		}
		spec := model.Clone(s.GetSpec())
		routes.DeleteLabels(spec.GetAnnotations().GetLabels())
		update := &api.UpdateServiceRequest{ServiceId: s.GetId(), ServiceVersion: s.GetMeta().GetVersion(), Spec: spec}
		if _, err := t.UpdateService(t.ctx, update); err != nil {
			return fmt.Errorf("take the routes of service %s, which is not in the files: %w", name, err)
		}
	}
	return nil
}
