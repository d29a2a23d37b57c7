// Package controlled says which labels of a service the leader's controllers, its scheduler or the routers act on. It
// has no state.
package controlled

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/core/task/secretenv"
)

// Label reports whether a key is such a label.
func Label(key string) bool {
	isOrIsBelow := func(label string) bool { return key == label || strings.HasPrefix(key, label+".") }
	isPathGuard := strings.HasPrefix(key, "skep.https.allow.") || strings.HasPrefix(key, "skep.https.users.")
	return isPathGuard || slices.ContainsFunc([]string{
		workload.ScheduleLabel, workload.ReadyLabel, workload.MinReadyLabel, workload.RebalanceLabel, workload.ScaleLabel, workload.NotifyLabel,
		workload.CanaryLabel, workload.RollbackLabel, workload.FollowLabel, workload.WithLabel, workload.ApartLabel,
		volumespec.MoveDataLabel, volumespec.BackupLabel, volumespec.CSILabel, volumespec.StandbyIntervalLabel, volumespec.HostDirsLabel,
		secretenv.Label, containeropt.OptionLabel(containeropt.ReadyHostOption),
		"skep.https.auth", "skep.https.auth-server", "skep.https.header", "skep.https.compress", "skep.https.sticky",
		"skep.https.rate-limit", "skep.https.download-pause", "skep.https.on-errors",
	}, isOrIsBelow)
}
