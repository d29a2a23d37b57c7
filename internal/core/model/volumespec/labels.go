package volumespec

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
)

// The service labels of LevelStorage. Each may have settings in labels below it, such as skep.backup.to.
const (
	// MoveDataLabel, if "true", makes a drain move the volumes of a service that waits for its data.
	MoveDataLabel = "skep.move"
	// BackupLabel is the schedule of the backups of a service's volumes.
	BackupLabel = "skep.backup"
	// BackupOff, in place of a schedule, excludes a service from all backups.
	BackupOff = "off"
	// BackupDumpLabel and the next three are the commands of backups, as ReadHooks reads them.
	BackupDumpLabel   = BackupLabel + ".dump"
	BackupBeforeLabel = BackupLabel + ".before"
	BackupAfterLabel  = BackupLabel + ".after"
	BackupTestLabel   = BackupLabel + ".test"
	// BeforeDeployLabel, if "true", has a deployment back the service up before a migration, or a change of its image.
	BeforeDeployLabel = BackupLabel + ".before-deploy"
	// CSILabel declares that a service is a CSI driver.
	CSILabel = "skep.csi"
)

const (
	// StandbyIntervalLabel is the interval at which a service's volumes are copied to another node.
	// On a task, the same key is workload.InactiveLabel.
	StandbyIntervalLabel = "skep.standby"
	// StandbyPauseLabel limits for how long that may pause its tasks.
	StandbyPauseLabel = StandbyIntervalLabel + ".pause"
	// ReplicationAdvice is the next step for volumes that are too large or busy for a standby.
	ReplicationAdvice = "let the database replicate itself, as PostgreSQL does in examples/postgres-ha"
)

// HasStandby reports whether a service's annotations have StandbyIntervalLabel.
func HasStandby(service *api.Annotations) bool {
	return service.GetLabels()[StandbyIntervalLabel] != ""
}

// MovesData reports whether a drain moves the volumes of a service's tasks: it has MoveDataLabel or only implicit
// volumes, and does not opt out of StayLabel.
func MovesData(service *api.Annotations, spec *api.TaskSpec) bool {
	return asksForMoves(service) || !OptsOutOfStay(service) && hasOnlyImplicit(service, spec)
}

func asksForMoves(service *api.Annotations) bool {
	return !OptsOutOfStay(service) && service.GetLabels()[MoveDataLabel] == "true"
}

// GuardsData reports whether a service's labels ask for moves, backups or a standby, so that only a user may give up its
// data.
func GuardsData(service *api.Annotations) bool {
	return asksForMoves(service) || HasStandby(service) || HasBackupSchedule(service)
}

// HasBackupSchedule reports whether a service's annotations have a schedule in BackupLabel.
func HasBackupSchedule(service *api.Annotations) bool {
	schedule := service.GetLabels()[BackupLabel]
	return schedule != "" && schedule != BackupOff
}

// KeepsUntilMoved reports whether a node is drained, but still runs a service's tasks until their data has moved.
func KeepsUntilMoved(n *api.Node, service *api.Annotations, spec *api.TaskSpec) bool {
	return n.GetSpec().GetAvailability() == api.NodeSpec_DRAIN && nodespec.DrainOf(n) != nodespec.DrainForced &&
		MovesData(service, spec) && n.GetStatus().GetState() != api.NodeStatus_DOWN
}
