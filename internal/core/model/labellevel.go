package model

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
)

// LabelLevel returns the level that introduced a service label which an older leader would ignore, and LevelBase for
// any other label.
func LabelLevel(key string) Level {
	matches := func(label string) bool { return key == label || strings.HasPrefix(key, label+".") }
	switch {
	case slices.Contains([]string{OptionLabel(readyHostOption), "skep.https.on-errors"}, key),
		strings.HasPrefix(key, "skep.https.allow."), strings.HasPrefix(key, "skep.https.users."):
		return LevelRoutes
	case slices.ContainsFunc([]string{MoveDataLabel, BackupLabel, CSILabel}, matches):
		return LevelStorage
	case slices.ContainsFunc([]string{
		ScheduleLabel, ReadyLabel, MinReadyLabel, RebalanceLabel, ScaleLabel, NotifyLabel, CanaryLabel, RollbackLabel, FollowLabel,
		WithLabel, ApartLabel,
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
