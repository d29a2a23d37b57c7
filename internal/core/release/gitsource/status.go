package gitsource

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/store"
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

// Failure says why the last commit that was tried does not run. It is "" unless that has failed, is held or waits.
func Failure(status *skepv1.GitStatus) string {
	if Cause(status.GetError()) == "" {
		return ""
	}
	return Verdict(status) + ": " + Cause(status.GetError())
}

// Cause returns the error of a deployment in one line.
func Cause(text string) string {
	cause, rest, _ := strings.Cut(text, "\n")
	if strings.HasPrefix(cause, "the swarm refuses") { // the reasons follow
		first, _, _ := strings.Cut(rest, "\n")
		cause += ": " + strings.TrimSpace(first)
	}
	return cause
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

// IsCanceled reports whether a user has canceled the deployment of the last commit that was tried.
func IsCanceled(s *store.Snapshot, r *skepv1.GitRecord) bool {
	d := deployments.SummaryOf(s, r.GetSource().GetStack(), r.GetStatus().GetSummaryId())
	return r.GetStatus().GetError() != "" && d.GetState() == deployments.Stopped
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

// CurrentStatus is PublicStatus without the claim that services are still broken, once a rollback has repaired them.
func CurrentStatus(s *store.Snapshot, r *skepv1.GitRecord) *skepv1.GitStatus {
	status := PublicStatus(r.GetStatus())
	d := deployments.SummaryOf(s.Whole(), r.GetSource().GetStack(), status.GetSummaryId())
	if status.GetError() != "" && len(d.GetBroken()) > 0 && deployments.BrokenText(d) == "" {
		status.Error = deployments.Explain(d)
	}
	return status
}

// Describe returns what users see of a record, except for its deploy key.
func Describe(s *store.Snapshot, r *skepv1.GitRecord) *skepv1.GitInfo {
	now := runningOf(s, r)
	info := &skepv1.GitInfo{
		Source: PublicSource(r.GetSource()), HasToken: r.GetToken() != "", Paused: r.GetPaused(), Sync: r.GetSync(),
		Status: CurrentStatus(s, r), Job: JobName(r.GetSource().GetStack()), JobError: JobError(s, r), Running: now.text,
		Hold: r.GetHold(), PlanRequest: r.GetPlanRequest(), HasHook: r.GetHookDigest() != "",
		RollsBack: r.GetRollsBack(), Protect: r.GetProtect(),
	}
	for _, l := range Left(s, r) {
		info.LeftServices = append(info.LeftServices, model.NameOf(s.Service(l.GetId())))
	}
	info.Summary = summary(info, deployedText(s, r, now))
	return info
}

// deployedText returns the state of a stack whose last attempt has succeeded.
func deployedText(s *store.Snapshot, r *skepv1.GitRecord, now running) string {
	stack, status, text := r.GetSource().GetStack(), r.GetStatus(), "deployed"
	summaries := deployments.Summaries(s, stack)
	isApplyNewest := len(summaries) > 0 && summaries[0].GetId() == status.GetApply().GetSummaryId()
	switch current := CurrentMessage(s, stack); {
	case !hasServices(s, stack):
		return "the stack has been removed"
	case isApplyNewest && status.GetApply().GetError() != "":
		return "applying the variables failed: " + Cause(status.GetApply().GetError())
	case now.commit.GetId() != status.GetDeployed().GetId():
		text = fmt.Sprintf("commit %s was replaced by hand, until the next commit or `skep git sync --force %s`",
			ShortID(status.GetDeployed()), stack)
	case current != status.GetDeployedMessage() && (current == "" || now.isMixed) && !lacksOnlyLeft(s, r):
		text = "deployed, and changed by hand since"
	}
	switch {
	case variables.Version(s, stack) == status.GetVariables():
		return text
	case len(summaries) > 0 && summaries[0].GetRollback() != nil:
		return text + "; the stored variables have changed, and the next deployment applies them: if one was the reason for the rollback, " +
			"restore it with `skep env rollback " + stack + " NAME`"
	}
	return text + "; `skep env apply " + stack + "` applies the changed variables"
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
	case status.GetApply() != nil && !status.GetApply().GetEnded():
		return "applying the variables"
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
