package gitsource

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/variables"
	"github.com/skep-dev/skep/internal/core/warning"
)

// ShortID returns the abbreviated ID of a commit.
func ShortID(c *skepv1.GitCommit) string { return fmt.Sprintf("%.7s", c.GetId()) }

// Message describes a commit in one line, as the history records it. It is "" for nil.
func Message(c *skepv1.GitCommit) string {
	if c.GetAuthor() == "" {
		return strings.TrimSpace(ShortID(c) + " " + c.GetSubject())
	}
	return fmt.Sprintf("%s %s (%s)", ShortID(c), c.GetSubject(), c.GetAuthor())
}

// earlier stands for a revision that a rollback has restored, if that cannot be identified.
const earlier = "an earlier revision"

// CurrentMessage returns the message of the newest complete deployment that a stack's services match, or "".
func CurrentMessage(s *store.Snapshot, stack string) string {
	var deployed, restored []history.StackRevision
	for _, r := range history.OfStack(s, stack) {
		if r.Message == history.RollbackMessage {
			restored = append(restored, r)
		} else if !r.Incomplete && r.Message != "" {
			deployed = append(deployed, r)
		}
	}
	if at := history.CurrentOfStack(s, stack, deployed); at >= 0 {
		return deployed[at].Message
	}
	if history.CurrentOfStack(s, stack, restored) >= 0 {
		return earlier
	}
	return ""
}

// isHalfDeployed reports whether a service has the spec of a commit, which may be nil, other than the deployed one.
func isHalfDeployed(s *store.Snapshot, stack string, commit, deployed *skepv1.GitCommit) bool {
	if commit == nil || commit.GetId() == deployed.GetId() {
		return false
	}
	for service := range s.ServicesOfStack(stack) {
		revisions := history.Of(s, service.GetId())
		if !model.IsJob(service.GetSpec()) && len(revisions) > 0 && revisions[0].Message == Message(commit) {
			return true
		}
	}
	return false
}

// isChangedByHand reports whether a user has changed a service of a stack since the job last did so with success.
func isChangedByHand(s *store.Snapshot, stack string) bool {
	for service := range s.ServicesOfStack(stack) {
		for _, r := range history.WithVerdicts(s, service) {
			isOfJob := model.CallerName(r.Who) == JobName(stack)
			if isOfJob && !r.Incomplete {
				break
			}
			if !isOfJob && r.Who != history.AutomaticRollback {
				return true
			}
		}
	}
	return false
}

// Failure says why the last commit that was tried does not run. It is "" unless that has failed, is held or waits.
func Failure(status *skepv1.GitStatus) string {
	cause, rest, _ := strings.Cut(status.GetError(), "\n")
	if strings.HasPrefix(cause, "the swarm refuses") { // the reasons follow
		first, _, _ := strings.Cut(rest, "\n")
		cause += ": " + strings.TrimSpace(first)
	}
	if cause == "" {
		return ""
	}
	return Verdict(status) + ": " + cause
}

// Verdict is Failure without the cause, which may quote the output of a build or a task.
func Verdict(status *skepv1.GitStatus) string {
	commit := "commit " + ShortID(status.GetAttempted())
	switch status.GetState() {
	case skepv1.GitStatus_FAILED:
		return commit + " failed"
	case skepv1.GitStatus_HELD:
		return commit + " is held"
	case skepv1.GitStatus_WAITING:
		return commit + " waits, and is tried again"
	default:
		return commit + " failed, and is tried again"
	}
}

// Blocked says which job or migration the newest commit waits for. It is "" if there is none.
func Blocked(stack string, status *skepv1.GitStatus) string {
	if status.GetBlockedBy() == "" {
		return ""
	}
	return fmt.Sprintf("commit %s waits until %s has completed; `skep git sync --force %s` interrupts that",
		ShortID(status.GetHead()), status.GetBlockedBy(), stack)
}

// Warnings returns the warnings of the last attempt, without its notes.
func Warnings(status *skepv1.GitStatus) []warning.Warning {
	return warning.Filter(warning.FromProto(status.GetWarnings()), func(w warning.Warning) bool { return !w.IsNote() })
}

// Details returns the warnings and notes of the last attempt, and the end of its output.
func Details(status *skepv1.GitStatus) string {
	notInOutput := func(w warning.Warning) bool { return !strings.Contains(status.GetOutput(), w.Message()) }
	list := warning.Filter(warning.FromProto(status.GetWarnings()), notInOutput)
	return strings.TrimSpace(warning.Lines(list) + "\n" + status.GetOutput())
}

// JobError says why the job of a record does not run, or is "" if it does or is starting.
func JobError(s *store.Snapshot, r *skepv1.GitRecord) string {
	s = s.Whole()
	stack, job := r.GetSource().GetStack(), s.Service(r.GetServiceId())
	name := JobName(stack)
	switch changed := ChangedProgram(stack, job.GetSpec().GetAnnotations(), job.GetSpec().GetTask()); {
	case job == nil:
		return "its job " + name + " has been removed: an admin can run `skep git add` again"
	case changed != "":
		return changedJobError(stack, changed)
	case job.GetSpec().GetReplicated().GetReplicas() == 0:
		return "its job has no replicas: an admin can run `skep scale " + name + "=1`"
	}
	why := ""
	for t := range s.TasksByService(job.GetId()) {
		if t.GetDesiredState() == api.TaskState_RUNNING && t.GetStatus().GetState() == api.TaskState_RUNNING {
			return ""
		}
		if state := t.GetStatus().GetState(); state == api.TaskState_PENDING || state == api.TaskState_REJECTED && !workload.StartIsRetried(t) {
			why = cmp.Or(why, t.GetStatus().GetErr())
		}
	}
	if why == "" {
		return ""
	}
	return "its job " + name + " cannot start: " + why
}

// Describe returns what users see of a record, except for its deploy key.
func Describe(s *store.Snapshot, r *skepv1.GitRecord) *skepv1.GitInfo {
	stack, status := r.GetSource().GetStack(), PublicStatus(r.GetStatus())
	info := &skepv1.GitInfo{
		Source: PublicSource(r.GetSource()), HasToken: r.GetToken() != "", Paused: r.GetPaused(), Sync: r.GetSync(), Status: status,
		Job: JobName(stack), JobError: JobError(s, r), Running: Message(status.GetDeployed()),
		Hold: r.GetHold(), PlanRequest: r.GetPlanRequest(),
	}
	deployed, current := "deployed", CurrentMessage(s, stack)
	switch {
	case !hasServices(s, stack):
		info.Running, deployed = "", "the stack has been removed, until the next commit or `skep git sync --force "+stack+"`"
	case isHalfDeployed(s, stack, status.GetAttempted(), status.GetDeployed()):
		info.Running = "an incomplete rollout of " + ShortID(status.GetAttempted())
	case status.GetState() != skepv1.GitStatus_DEPLOYED && isHalfDeployed(s, stack, status.GetReplaced(), status.GetDeployed()):
		if info.Running = current; current != Message(status.GetReplaced()) { // which the leader has finished otherwise
			info.Running = "an incomplete rollout of " + ShortID(status.GetReplaced())
		}
	case current == status.GetDeployedMessage():
	case current == "":
		deployed = "deployed, and changed by hand since"
	case isChangedByHand(s, stack): // otherwise it only resembles an earlier commit, as after the removal of a service
		info.Running = current
		deployed = fmt.Sprintf("commit %s was replaced by hand, until the next commit or `skep git sync --force %s`",
			ShortID(status.GetDeployed()), stack)
	}
	if variables.Version(s, stack) != status.GetVariables() {
		deployed += "; `skep git sync " + stack + "` applies the changed variables"
	}
	info.Summary = summary(info, deployed)
	return info
}

func hasServices(s *store.Snapshot, stack string) bool {
	for range s.ServicesOfStack(stack) {
		return true
	}
	return false
}

// summary returns the most important fact about a connection. deployed is the text for a successful last attempt.
func summary(info *skepv1.GitInfo, deployed string) string {
	status := info.GetStatus()
	switch {
	case info.GetPaused():
		return "paused"
	case info.GetJobError() != "":
		return info.GetJobError()
	case status.GetBlockedBy() != "" && status.GetFetchError() == "":
		return Blocked(info.GetSource().GetStack(), status)
	case status.GetState() == skepv1.GitStatus_DEPLOYING:
		return "deploying " + Message(status.GetAttempted())
	case status.GetFetchError() != "":
		return "cannot read the branch: " + status.GetFetchError()
	case status.GetState() == skepv1.GitStatus_HELD:
		return Failure(status) + ". " + AcceptAdvice(info.GetSource().GetStack(), status)
	case status.GetError() != "":
		return Failure(status)
	case status.GetState() == skepv1.GitStatus_NONE:
		return "waiting for the first check"
	case status.GetHead().GetId() != status.GetAttempted().GetId():
		return deployed + "; commit " + ShortID(status.GetHead()) + " changes no watched path"
	}
	return deployed
}
