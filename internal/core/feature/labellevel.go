package feature

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/containeropt"
	"github.com/skep-dev/skep/internal/core/model"
)

// LabelLevel returns the level that introduced a service label which an older leader would ignore, and LevelBase for
// any other label.
func LabelLevel(key string) Level {
	matches := func(label string) bool { return key == label || strings.HasPrefix(key, label+".") }
	switch {
	case slices.ContainsFunc([]string{
		"skep.https.auth", "skep.https.auth-server", "skep.https.header", "skep.https.compress", "skep.https.sticky",
		"skep.https.rate-limit", "skep.https.download-pause",
	}, matches):
		return LevelSignIn
	case key == model.HostDirsLabel:
		return LevelProjects
	case slices.Contains([]string{containeropt.OptionLabel(containeropt.ReadyHostOption), "skep.https.on-errors"}, key),
		strings.HasPrefix(key, "skep.https.allow."), strings.HasPrefix(key, "skep.https.users."):
		return LevelRoutes
	case matches(model.StandbyIntervalLabel):
		return LevelStandby
	case slices.ContainsFunc([]string{model.MoveDataLabel, model.BackupLabel, model.CSILabel}, matches):
		return LevelStorage
	case slices.ContainsFunc([]string{
		model.ScheduleLabel, model.ReadyLabel, model.MinReadyLabel, model.RebalanceLabel, model.ScaleLabel, model.NotifyLabel,
		model.CanaryLabel, model.RollbackLabel, model.FollowLabel,
		model.WithLabel, model.ApartLabel,
	}, matches):
		return LevelWorkloads
	default:
		return LevelBase
	}
}

// ControllerLabels returns the sorted keys of a service's labels that need a newer level than LevelBase. The leader's
// controllers act on them.
func ControllerLabels(a *api.Annotations) []string {
	var keys []string
	for key := range a.GetLabels() {
		if LabelLevel(key) > LevelBase {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}
