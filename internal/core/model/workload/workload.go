package workload

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/reason"
)

// The service labels of LevelWorkloads. Each may have settings in labels below it, such as skep.schedule.zone.
const (
	ScheduleLabel  = "skep.schedule"
	ReadyLabel     = "skep.ready"
	MinReadyLabel  = "skep.min-ready"
	RebalanceLabel = "skep.rebalance"
	ScaleLabel     = "skep.scale"
	NotifyLabel    = "skep.notify"
	CanaryLabel    = "skep.canary"
	RollbackLabel  = "skep.rollback"
	FollowLabel    = "skep.follow"
	WithLabel      = "skep.with"
	ApartLabel     = "skep.apart"
)

// NotReady begins the error in the status of a running task whose readiness probe fails.
const NotReady = "not ready"

// Ready reports whether a task is running and passes its readiness probe, if it has one.
func Ready(t *api.Task) bool {
	return t.GetStatus().GetState() == api.TaskState_RUNNING && !reason.OfTask(t).Has(reason.NotReady)
}

// Routable reports whether a task may get new connections and requests, provided that its node is up.
func Routable(t *api.Task) bool {
	return Ready(t) && t.GetDesiredState() <= api.TaskState_RUNNING && !Inactive(t)
}
