package versions

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/jobs"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

// PayloadSpec is what the specs of secrets and configs have in common.
type PayloadSpec interface {
	proto.Message
	GetAnnotations() *api.Annotations
	GetData() []byte
}

// hiddenService stands for the names of services outside the caller's scope.
const hiddenService = "one of another stack"

// ReferencedBy lists the names of the services whose specs satisfy uses. Those outside the scope share one placeholder.
func ReferencedBy(s *store.Snapshot, uses func(*api.ContainerSpec) bool) []string {
	var names []string
	hidden := false
	for service := range s.Whole().Services() {
		c := service.GetSpec().GetTask().GetContainer()
		switch {
		case c == nil || !uses(c):
		case s.Sees(service):
			names = append(names, service.GetSpec().GetAnnotations().GetName())
		default:
			hidden = true
		}
	}
	if hidden {
		names = append(names, hiddenService)
	}
	return names
}

// checkTasks refuses the removal of a secret or config that a service needs for a task that is meant to run, or for the
// rollback of an unfinished update. The tasks of removed services do not count.
func checkTasks(tx *store.Tx, table model.Table, name string, uses func(*api.ContainerSpec) bool) error {
	s := tx.Snapshot()
	var users, reasons []string
	hidden := false
	for service := range s.Whole().Services() {
		reason := neededByTasks(s.Whole(), service, uses)
		// A scheduled job is not rolled back automatically, and its next run may be months away.
		if !workload.HasRuns(service.GetSpec()) && neededForRollback(tx, service, uses) {
			reason = fmt.Sprintf("%s needs it for the rollback of its unfinished update: complete the update first (see `skep explain %[1]s`)",
				model.NameOf(service))
		}
		switch {
		case reason == "":
		case s.Sees(service):
			users, reasons = append(users, model.NameOf(service)), append(reasons, reason)
		default:
			hidden = true
		}
	}
	if hidden {
		users, reasons = append(users, hiddenService), append(reasons, "try again when that service has completed its update or run")
	}
	if len(users) == 0 {
		return nil
	}
	return inUse(table, name, users, reasons)
}

// inUse returns Docker's error for a secret or config that services use, followed by the reasons.
func inUse(table model.Table, name string, users, reasons []string) error {
	plural := ""
	if len(users) > 1 {
		plural = "s"
	}
	text := fmt.Sprintf("%s '%s' is in use by the following service%s: %s", table, name, plural, strings.Join(users, ", "))
	return model.Invalidf("%s", strings.Join(append([]string{text}, reasons...), "; "))
}

// neededForRollback reports whether the update of a service is unfinished, and its previous spec satisfies uses.
func neededForRollback(tx *store.Tx, service *api.Service, uses func(*api.ContainerSpec) bool) bool {
	return uses(service.GetPreviousSpec().GetTask().GetContainer()) && history.Incomplete(tx.Snapshot().Whole(), service)
}

// neededByRun reports whether a job has a run in progress whose spec satisfies uses.
func neededByRun(s *store.Snapshot, service *api.Service, uses func(*api.ContainerSpec) bool) bool {
	return workload.HasRuns(service.GetSpec()) && uses(jobs.Active(service, jobs.Find(s, service.GetId())).GetSpec().GetTask().GetContainer())
}

// neededByTasks names a service's run in progress, or else a task that is meant to run, whose spec satisfies uses, with
// the next step. It returns "" if there is none.
func neededByTasks(s *store.Snapshot, service *api.Service, uses func(*api.ContainerSpec) bool) string {
	name := model.NameOf(service)
	if neededByRun(s, service, uses) {
		return fmt.Sprintf("run %d of %s started with it: wait for the run, or cancel it with `skep run --cancel %[2]s`",
			jobs.Newest(jobs.Find(s, service.GetId())).GetNumber(), name)
	}
	for t := range s.TasksByService(service.GetId()) {
		// A global update completes without a lost node, whose task is replaced when the node returns. A replica is given up
		// a minute after its node, and until then can return to its slot.
		lost := t.GetSlot() == 0 && t.GetNodeId() != "" && orch.Lost(s.Node(t.GetNodeId()))
		if meantToRun(t) && !lost && uses(t.GetSpec().GetContainer()) {
			return fmt.Sprintf("task %s of %s still uses it: wait until the task is replaced (see `skep ps %[2]s`)", t.GetId(), name)
		}
	}
	return ""
}

// meantToRun reports whether a task of a service or a job has neither ended nor been told to stop.
func meantToRun(t *api.Task) bool {
	return t.GetDesiredState() <= api.TaskState_COMPLETE && !model.Terminal(t.GetStatus().GetState())
}

// InAnyUse reports whether a former version of a secret or config must be kept, because a service, a run, a task or the
// rollback of an unfinished update may need it.
func InAnyUse(tx *store.Tx, id string) bool {
	s := tx.Snapshot().Whole()
	uses := func(c *api.ContainerSpec) bool { return model.UsesSecret(c, id) || model.UsesConfig(c, id) }
	for service := range s.Services() {
		if uses(service.GetSpec().GetTask().GetContainer()) || neededForRollback(tx, service, uses) || neededByRun(s, service, uses) {
			return true
		}
	}
	for t := range s.Tasks() {
		if meantToRun(t) && uses(t.GetSpec().GetContainer()) {
			return true
		}
	}
	return false
}
