package admission

import (
	"context"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/featurelevel"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/store"
)

// AwaitLabelLevels waits for the level that a service's labels need, which a new swarm reaches within seconds.
func AwaitLabelLevels(ctx context.Context, state replica.State, spec *api.ServiceSpec) {
	level := feature.LevelBase
	if volumespec.HasSharedVolume(spec.GetTask()) {
		level = feature.LevelHomes
	}
	for key := range spec.GetAnnotations().GetLabels() {
		level = max(level, feature.LabelLevel(key))
	}
	if level > feature.LevelBase {
		featurelevel.Await(ctx, state, level)
	}
}

func checkLabelLevels(ctx context.Context, s *store.Snapshot, old, service *api.Service) error {
	if restores(ctx) {
		return nil
	}
	return CheckLabelLevels(s, old.GetSpec(), service.GetSpec())
}

// CheckLabelLevels refuses new and changed labels that an older leader would ignore, and new plugin services. old is nil
// for a new service.
func CheckLabelLevels(s *store.Snapshot, old, spec *api.ServiceSpec) error {
	a := spec.GetAnnotations()
	if old == nil && imagespec.PluginOf(spec.GetTask()) != nil {
		if err := featurelevel.Require(s, feature.LevelStorage, "services with the runtime plugin"); err != nil {
			return err
		}
	}
	if volumespec.HasSharedVolume(spec.GetTask()) && !volumespec.HasSharedVolume(old.GetTask()) {
		if err := featurelevel.Require(s, feature.LevelHomes, "the shared volume of service "+a.GetName()); err != nil {
			return err
		}
	}
	for _, key := range feature.ControllerLabels(a) {
		if stored, had := old.GetAnnotations().GetLabels()[key]; !had || stored != a.GetLabels()[key] {
			if err := featurelevel.Require(s, feature.LabelLevel(key), "the label "+key+" of service "+a.GetName()); err != nil {
				return err
			}
		}
	}
	return nil
}
