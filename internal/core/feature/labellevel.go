package feature

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/containeropt"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/secretenv"
)

// LabelLevel returns the level that introduced a service label which an older leader would ignore, and LevelBase for
// any other label.
func LabelLevel(key string) Level {
	matches := func(label string) bool { return key == label || strings.HasPrefix(key, label+".") }
	switch {
	case key == volumespec.BackupLabel+".include", key == volumespec.BackupLabel+".exclude", key == volumespec.BeforeDeployLabel:
		return LevelRecovery
	case key == secretenv.Label:
		return LevelSafeguards
	case slices.ContainsFunc([]string{
		"skep.https.auth", "skep.https.auth-server", "skep.https.header", "skep.https.compress", "skep.https.sticky",
		"skep.https.rate-limit", "skep.https.download-pause",
	}, matches):
		return LevelSignIn
	case key == volumespec.HostDirsLabel:
		return LevelProjects
	case slices.Contains([]string{containeropt.OptionLabel(containeropt.ReadyHostOption), "skep.https.on-errors"}, key),
		strings.HasPrefix(key, "skep.https.allow."), strings.HasPrefix(key, "skep.https.users."):
		return LevelRoutes
	case matches(volumespec.StandbyIntervalLabel):
		return LevelStandby
	case slices.ContainsFunc([]string{volumespec.MoveDataLabel, volumespec.BackupLabel, volumespec.CSILabel}, matches):
		return LevelStorage
	case slices.ContainsFunc([]string{
		workload.ScheduleLabel, workload.ReadyLabel, workload.MinReadyLabel, workload.RebalanceLabel, workload.ScaleLabel, workload.NotifyLabel,
		workload.CanaryLabel, workload.RollbackLabel, workload.FollowLabel, workload.WithLabel, workload.ApartLabel,
	}, matches):
		return LevelWorkloads
	default:
		return LevelBase
	}
}

// ControllerLabels returns the sorted keys of a service's labels that need a newer level than LevelBase. The leader's
// controllers or its scheduler act on them.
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
