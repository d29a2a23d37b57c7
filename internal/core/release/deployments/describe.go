package deployments

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file has the words for summaries, which commands, pages and notifications share.

// ShortID returns the beginning of a summary's ID, by which commands find it.
func ShortID(d *skepv1.DeploymentSummary) string { return fmt.Sprintf("%.8s", d.GetId()) }

// Title returns the commit or the message of a deployment, or "".
func Title(d *skepv1.DeploymentSummary) string {
	c := d.GetCommit()
	if c == nil {
		return d.GetMessage()
	}
	title := strings.TrimSpace(fmt.Sprintf("%.7s %s", c.GetId(), c.GetSubject()))
	if d.GetAppliesVariables() {
		return "new variables for " + title
	}
	return title
}

// By returns who has made a deployment. For a commit, that is the user who has requested it, or else the git job.
func By(d *skepv1.DeploymentSummary) string {
	if d.GetCommit() != nil && d.GetRequester() == "" {
		return "git"
	}
	return strings.TrimPrefix(model.CallerName(cmp.Or(d.GetRequester(), d.GetWho())), "user ")
}

// ChangedNothing reports whether a deployment has succeeded without changing a service, and without ending a failure.
func ChangedNothing(d *skepv1.DeploymentSummary) bool {
	return d.GetState() == Deployed && d.GetRevision() == 0 && d.GetDeploymentId() != "" && !d.GetJoined() && !d.GetEndsFailure()
}

// StateText returns the state of a deployment in a few words.
func StateText(d *skepv1.DeploymentSummary) string {
	switch {
	case ChangedNothing(d):
		return "unchanged"
	case d.GetUndoneService() != "":
		return StateName(d.GetState()) + ", partly undone"
	case d.GetUndoneBy() != "":
		return StateName(d.GetState()) + ", undone"
	case d.GetRegression() != nil:
		return StateName(d.GetState()) + ", unstable"
	case d.GetState() == Deployed && d.GetHasCanaries():
		return "canaries ready"
	}
	return StateName(d.GetState())
}

// StateName returns a state in one or two words.
func StateName(state State) string {
	return strings.ReplaceAll(strings.ToLower(state.String()), "_", " ")
}

// Took returns how long a deployment has taken so far, with all its attempts.
func Took(d *skepv1.DeploymentSummary, now time.Time) time.Duration {
	if d.GetEnded() != nil {
		now = d.GetEnded().AsTime()
		if d.GetVerdict() == d.GetState() { // retries with the same result add nothing
			now = d.GetVerdictAt().AsTime()
		}
	}
	return max(0, now.Sub(d.GetStarted().AsTime())).Round(time.Second)
}

// RollbackLabel says what has become of the services in a summary's rolled_back.
func RollbackLabel(d *skepv1.DeploymentSummary) string {
	switch {
	case d.GetState() == RolledBack:
		return "rolled back"
	case IsOpen(d):
		return "rolling back"
	}
	isBroken := func(name string) bool { return slices.Contains(d.GetBroken(), name) }
	if len(d.GetBroken()) > 0 && !slices.ContainsFunc(d.GetRolledBack(), isBroken) {
		return "rolled back only"
	}
	return "the rollback has not succeeded"
}

// BrokenText says which services a failed deployment has left broken, and how to return. It is "" if that is unknown, or
// if a fix or a rollback has succeeded since.
func BrokenText(d *skepv1.DeploymentSummary) string {
	if len(d.GetBroken()) == 0 || d.GetRepaired() {
		return ""
	}
	text := "service " + d.GetBroken()[0] + " is still broken"
	if len(d.GetBroken()) > 1 {
		text = "services " + strings.Join(d.GetBroken(), ", ") + " are still broken"
	}
	if d.GetFailure().GetNodeOutOfMemory() {
		return text + ": free memory on the node, then see `skep status`"
	}
	if d.GetAdvice() == "" {
		return text + ": deploy a fix"
	}
	return text + ": to roll back, run `" + d.GetAdvice() + "`"
}

// RollbackText says which services have been rolled back after a failure, and which have not. It is "" if neither applies.
func RollbackText(d *skepv1.DeploymentSummary) string {
	var parts, kept []string
	if len(d.GetRolledBack()) > 0 {
		parts = append(parts, RollbackLabel(d)+": "+strings.Join(d.GetRolledBack(), ", "))
	}
	for _, k := range d.GetKept() {
		kept = append(kept, k.GetName()+" ("+k.GetReason()+")")
	}
	if len(kept) > 0 {
		parts = append(parts, "not rolled back: "+strings.Join(kept, ", "))
	}
	return strings.Join(parts, "; ")
}

// Credit names a deployment and its author, as in "1a2b3c4 Add a title, by Alice".
func Credit(d *skepv1.DeploymentSummary) string {
	text, author := cmp.Or(Title(d), "deployment")+", by ", d.GetCommit().GetAuthor()
	switch {
	case author == "" || d.GetAppliesVariables():
		return text + By(d)
	case strings.HasPrefix(d.GetRequester(), "user "):
		return text + author + ", requested by " + By(d)
	}
	return text + author
}

// AuthorOf returns who has made a revision of a service. If a git job has done so on request, that is the requesting user.
func AuthorOf(s *store.Snapshot, r history.Revision) string {
	for _, d := range Summaries(s, stackname.FromLabel(r.Spec.GetAnnotations())) {
		if d.GetRevision() != 0 && d.GetStarted().AsTime().Before(r.At.AsTime()) {
			if d.GetRequester() != "" && history.SameUser(d.GetWho(), r.Who) {
				return d.GetRequester()
			}
			break
		}
	}
	return r.Who
}

// Headline describes a deployment in one line, without its error.
func Headline(d *skepv1.DeploymentSummary, now time.Time) string {
	text := fmt.Sprintf("stack %s: %s: %s after %s", d.GetStack(), Credit(d), StateText(d), Took(d, now))
	if n := d.GetWarningCount(); n == 1 {
		text += ", with 1 warning"
	} else if n > 1 {
		text += fmt.Sprintf(", with %d warnings", n)
	}
	return strings.Join(slices.DeleteFunc([]string{text, BrokenText(d), RollbackText(d)}, func(part string) bool { return part == "" }), "; ")
}

// Select returns the newest of some summaries whose ID or commit begins with a text, or nil. "last" selects the newest.
func Select(list []*skepv1.DeploymentSummary, text string) *skepv1.DeploymentSummary {
	at := slices.IndexFunc(list, func(d *skepv1.DeploymentSummary) bool {
		commit, _, _ := strings.Cut(cmp.Or(d.GetCommit().GetId(), d.GetMessage()), " ")
		return text == "last" || text != "" && (strings.HasPrefix(d.GetId(), text) || strings.HasPrefix(commit, text))
	})
	if at < 0 {
		return nil
	}
	return list[at]
}

// KeptText says what a rollback leaves as it is.
func KeptText(k *skepv1.KeptService) string {
	return "the rollback keeps " + k.GetName() + ", because " + k.GetReason()
}
