package model

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
)

// Labels that the orchestrator sets on a task that it creates while an earlier task of the slot may still run. The
// value is the id of that task. A task has at most one of them.
const (
	// ReplacesLabel marks a task that takes over from the earlier one. It can be placed on the resources that the
	// earlier task holds.
	ReplacesLabel = "skep.replaces"
	// StartsBesideLabel marks a task of a start-first update, which runs beside the earlier one for a while.
	StartsBesideLabel = "skep.starts-beside"
)

// The service labels of LevelStorage. Each may have settings in labels below it, such as skep.backup.to.
const (
	// MoveDataLabel, if "true", makes a drain move the volumes of a service that waits for its data.
	MoveDataLabel = "skep.move"
	// BackupLabel is the schedule of the backups of a service's volumes.
	BackupLabel = "skep.backup"
	// BackupDumpLabel and the next three are the commands of backups, as ReadHooks reads them.
	BackupDumpLabel   = BackupLabel + ".dump"
	BackupBeforeLabel = BackupLabel + ".before"
	BackupAfterLabel  = BackupLabel + ".after"
	BackupTestLabel   = BackupLabel + ".test"
	// CSILabel declares that a service is a CSI driver.
	CSILabel = "skep.csi"
)

const (
	// StandbyIntervalLabel is the interval at which a service's volumes are copied to another node.
	// On a task, the same key is StandbyLabel.
	StandbyIntervalLabel = "skep.standby"
	// StandbyPauseLabel limits for how long that may pause its tasks.
	StandbyPauseLabel = StandbyIntervalLabel + ".pause"
	// StandbyKind is the kind of the resources that describe those copies.
	StandbyKind = "skep.standby"
	// ReplicationAdvice is the next step for volumes that are too large or busy for a standby.
	ReplicationAdvice = "let the database replicate itself, as PostgreSQL does in examples/postgres-ha"
)

// HasStandby reports whether a service's annotations have StandbyIntervalLabel.
func HasStandby(service *api.Annotations) bool {
	return service.GetLabels()[StandbyIntervalLabel] != ""
}

// The kinds of the resources for moves and restores of volumes, the backups of a slot, and where backups go.
const (
	TransferKind     = "skep.transfer"
	BackupKind       = "skep.backup"
	BackupTargetKind = "skep.backup-target"
)

// MovesData reports whether a service's annotations have MoveDataLabel, and do not opt out of StayLabel.
func MovesData(service *api.Annotations) bool {
	return !OptsOutOfStay(service) && service.GetLabels()[MoveDataLabel] == "true"
}

// GuardsData reports whether a service's labels ask for moves, backups or a standby, so that only a user may give up its
// data.
func GuardsData(service *api.Annotations) bool {
	return MovesData(service) || HasStandby(service) || service.GetLabels()[BackupLabel] != ""
}

// KeepsUntilMoved reports whether a node is drained, but still runs a service's tasks until their data has moved.
func KeepsUntilMoved(n *api.Node, service *api.Annotations) bool {
	return MovesData(service) && n.GetSpec().GetAvailability() == api.NodeSpec_DRAIN && DrainOf(n) != DrainForced &&
		n.GetStatus().GetState() != api.NodeStatus_DOWN
}

// EvictedLabel marks a task that was stopped for the sake of its slot's volumes. It is replaced whatever its restart
// policy says.
const EvictedLabel = "skep.evicted"

// Evicted reports whether a task has EvictedLabel.
func Evicted(t *api.Task) bool { return t.GetAnnotations().GetLabels()[EvictedLabel] != "" }

// Replaces returns the value of a task's ReplacesLabel.
func Replaces(t *api.Task) string { return t.GetAnnotations().GetLabels()[ReplacesLabel] }

// StartsBeside returns the value of a task's StartsBesideLabel.
func StartsBeside(t *api.Task) string { return t.GetAnnotations().GetLabels()[StartsBesideLabel] }

// Stays reports whether a service's annotations have StayLabel.
func Stays(service *api.Annotations) bool { return service.GetLabels()[StayLabel] == "true" }

// OptsOutOfStay reports whether a service's annotations set StayLabel to false.
func OptsOutOfStay(service *api.Annotations) bool { return service.GetLabels()[StayLabel] == "false" }

// Fenced reports whether a service's annotations have FenceLabel.
func Fenced(service *api.Annotations) bool { return service.GetLabels()[FenceLabel] == "true" }

// HasWritableMount reports whether a task can write to storage that the next task of its slot also mounts.
func HasWritableMount(spec *api.TaskSpec) bool {
	return slices.ContainsFunc(spec.GetContainer().GetMounts(), PersistsWrites)
}

// IsNodeVolume reports whether a mount, writable or not, is a volume on the node's own disk that outlives its task. A
// volume that was created with driver options before the service is not one, but only its node knows that.
func IsNodeVolume(m *api.Mount) bool {
	driver := m.GetVolumeOptions().GetDriverConfig()
	return m.GetType() == api.Mount_VOLUME && outlivesTask(m) &&
		(driver.GetName() == "" || driver.GetName() == "local") && len(driver.GetOptions()) == 0
}

// HasNodeVolume reports whether any mount of a task IsNodeVolume.
func HasNodeVolume(spec *api.TaskSpec) bool {
	return slices.ContainsFunc(spec.GetContainer().GetMounts(), IsNodeVolume)
}

// IsLocalVolume reports whether a mount IsNodeVolume, and is writable.
func IsLocalVolume(m *api.Mount) bool { return !m.GetReadonly() && IsNodeVolume(m) }

// HasLocalVolume reports whether any mount of a task IsLocalVolume.
func HasLocalVolume(spec *api.TaskSpec) bool {
	return slices.ContainsFunc(spec.GetContainer().GetMounts(), IsLocalVolume)
}

// PersistsWrites reports whether a mount is writable, and shared with the next task of the slot.
func PersistsWrites(m *api.Mount) bool { return !m.GetReadonly() && outlivesTask(m) }

func outlivesTask(m *api.Mount) bool {
	source := m.GetSource()
	perTask := strings.Contains(source, ".Task.ID") || strings.Contains(source, ".Task.Name") // in a template
	return source != "" && !perTask && m.GetType() != api.Mount_TMPFS && MountedImage(m) == ""
}
