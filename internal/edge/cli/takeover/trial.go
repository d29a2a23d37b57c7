package takeover

import (
	"context"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/labels"
)

// onTrial reports whether a service of the target was started with Options.Live. A deployment removes its label, but
// not those of its volumes.
func (m *Move) onTrial(s *swarm.Service) bool {
	if s.Spec.Labels[labels.ImportTrial] != "" {
		return true
	}
	for _, v := range m.to.volumes {
		if IsTrial(v.Labels) && mountsVolume(s, v.Name) {
			return true
		}
	}
	return slices.ContainsFunc(m.copies, func(v *skepv1.NodeVolume) bool { return IsTrial(v.GetLabels()) && mountsVolume(s, v.GetName()) })
}

// endTrials plans to stop the trials that a cutover replaces.
func (m *Move) endTrials(decisions []*decision) {
	for _, f := range decisions {
		if !f.endTrial {
			continue
		}
		id := m.to.service(f.s.Spec.Name).ID
		m.add(Step{Kind: "trial of service", Name: f.s.Spec.Name, State: Stop, Why: "on Skep", do: func(ctx context.Context) error {
			if err := change(ctx, m.to.API, id, func(spec *swarm.ServiceSpec) error { restHere(spec); return nil }); err != nil {
				return err
			}
			m.o.Say("stopping the trial of service %s on Skep", f.s.Spec.Name)
			return awaitEnd(ctx, m.to.API, map[string]string{id: f.s.Spec.Name})
		}})
	}
}
