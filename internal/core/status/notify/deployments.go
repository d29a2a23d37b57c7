package notify

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// This file announces the verdicts of deployments, in place of their problems and rollbacks.

// verdictMemory is how long a verdict remains a finding, for a leader that is elected late.
const verdictMemory = 30 * time.Minute

// Deployments returns a finding for each recent verdict that is news. The snapshot is as for Findings. A finding has no
// error, which may quote the output of a build or a task.
func Deployments(s *store.Snapshot, now time.Time) (list []Finding) {
	for _, d := range slices.Backward(deployments.AllSummaries(s)) {
		if d.GetVerdictAt() == nil || now.Sub(d.GetVerdictAt().AsTime()) > verdictMemory {
			continue
		}
		d.State, d.Ended = d.GetVerdict(), d.GetVerdictAt() // also during a retry
		if !isNews(d) {
			continue
		}
		code := "deployment-" + strings.ReplaceAll(deployments.StateName(d.GetState()), " ", "-")
		if d.GetRollback() != nil && d.GetState() == deployments.Deployed {
			code = rollbackCode
		}
		f := Finding{
			Code: code, Event: true, Urgent: true, Text: verdictText(d, now), URL: pageOf(s, d.GetStack(), d.GetId()),
			Subjects: map[string]string{fmt.Sprintf("%s/%s/%s", code, d.GetStack(), d.GetId()): "stack " + d.GetStack()},
		}
		if d.GetState() != deployments.Deployed || d.GetWarningCount() > 0 {
			f.Command = "skep deployments " + d.GetStack() + " " + deployments.ShortID(d)
		}
		list = append(list, f)
	}
	return list
}

// verdictText describes a verdict, with the cause of a failure.
func verdictText(d *skepv1.DeploymentSummary, now time.Time) string {
	cause := deployments.Cause(d)
	if cause != "" {
		cause = ". Cause: " + cause
	}
	if len(d.GetBackups()) > 0 && d.GetRevision() != 0 && deployments.IsFailure(d.GetState()) {
		cause += ". No data was rolled back: if a migration has damaged some, the record names the backup and the steps"
	}
	return truncate(deployments.Headline(d, now), maxText-len(cause)) + cause
}

// pageOf returns the URL of a deployment in the web UI, or "" if that has no name.
func pageOf(s *store.Snapshot, stack, id string) string {
	settings := routes.Settings().Get(s)
	if origin := routes.UIOrigin(settings); origin != "" && !settings.GetUi().GetHooksOnly() {
		return origin + "/skep/v1/ui/deployment?" + url.Values{"name": {stack}, "id": {id}}.Encode()
	}
	return ""
}

// asRegression turns the finding of a problem into that of its deployment, which is announced at once, and only once.
func asRegression(s *store.Snapshot, f Finding, p *skepv1.Problem) Finding {
	subject := "stack " + p.GetStack()
	if title := deployments.Title(deployments.SummaryOf(s, p.GetStack(), p.GetDeploymentId())); title != "" {
		subject += ": " + title
	}
	f.Subjects = map[string]string{fmt.Sprintf("%s/%s/%s", p.GetCode(), p.GetStack(), p.GetDeploymentId()): subject}
	f.Urgent, f.URL = true, pageOf(s, p.GetStack(), p.GetDeploymentId())
	return f
}

// isContinued reports whether the problem of an unstable release has ended only because its successor has it now.
func isContinued(key string, a *skepv1.Announcement, present map[string]bool) bool {
	if a.GetCode() != problemcode.ReleaseUnstable {
		return false
	}
	for other := range present {
		if path.Dir(other) == path.Dir(key) { // the code and the stack
			return true
		}
	}
	return false
}

// rolledBackBefore returns the deployment whose automatic rollback an outage follows, or nil. Until its verdict, the
// rollback may still end the outage.
func rolledBackBefore(s *store.Snapshot, p *skepv1.Problem) *skepv1.DeploymentSummary {
	if !isOutage(p) || p.GetKind() != "service" {
		return nil
	}
	since := p.GetSince().AsTime()
	for _, name := range p.GetNames() {
		service := s.Service(s.IDByName(model.Services, name))
		summaries := deployments.Summaries(s, stackname.FromLabel(service.GetSpec().GetAnnotations()))
		for _, d := range summaries {
			isRolledBack := len(d.GetRolledBack()) > 0 && !deployments.IsOpen(d)
			isSoon := !since.Before(d.GetStarted().AsTime()) && since.Before(d.GetEnded().AsTime().Add(deployments.WatchPeriod))
			if isRolledBack && isSoon && deployments.IsLastChange(summaries, d) {
				return d
			}
		}
	}
	return nil
}

func isOutage(p *skepv1.Problem) bool { return p.GetSeverity() == skepv1.Severity_SEVERITY_DOWN }

// asOutageAfter makes the finding of an outage urgent, and links it to the deployment that was rolled back.
func asOutageAfter(s *store.Snapshot, f Finding, d *skepv1.DeploymentSummary) Finding {
	cause := truncate(". It follows the automatic rollback of "+deployments.Credit(d), maxText/2)
	f.Text, f.Urgent, f.URL = truncate(f.Text, maxText-len(cause))+cause, true, pageOf(s, d.GetStack(), d.GetId())
	return f
}

// absorbedOutages returns the consequences of failed deployments that are news all the same: see rolledBackBefore.
func absorbedOutages(s *store.Snapshot, problems []*skepv1.Problem) (list []*skepv1.Problem) {
	for _, p := range problems {
		for _, c := range p.GetConsequences() {
			if isAboutDeployment(p.GetCode()) && rolledBackBefore(s, c) != nil {
				list = append(list, c)
			}
		}
	}
	return list
}

// isNews reports whether a verdict is announced. A user at a terminal has seen why a deployment has not begun.
func isNews(d *skepv1.DeploymentSummary) bool {
	switch state := d.GetState(); {
	case d.GetJoined(), deployments.ChangedNothing(d), state == deployments.Waiting:
		return false
	case state == deployments.Refused, state == deployments.Stopped, state == deployments.Interrupted:
		return d.GetCommit() != nil || d.GetDeploymentId() != ""
	}
	return true
}

// HasNewVerdict reports whether a change of a stack's summaries may have to be announced.
func HasNewVerdict(old, updated *api.Resource) bool {
	before := deployments.Histories().Decode(old).GetSummaries()
	return slices.ContainsFunc(deployments.Histories().Decode(updated).GetSummaries(), func(d *skepv1.DeploymentSummary) bool {
		return d.GetVerdictAt() != nil && !slices.ContainsFunc(before, func(was *skepv1.DeploymentSummary) bool {
			return was.GetId() == d.GetId() && was.GetVerdict() == d.GetVerdict() && (was.GetRegression() != nil) == (d.GetRegression() != nil)
		})
	})
}

// StartDeployments prepares the record of a target that begins to get the verdicts of deployments. Earlier ones are not
// announced, and neither is the end of the problems that verdicts replace.
func StartDeployments(r *skepv1.NotifyRecord, s *store.Snapshot, now time.Time) {
	skip(r, Deployments(s, now))
	maps.DeleteFunc(r.GetOpen(), func(_ string, a *skepv1.Announcement) bool { return isAboutDeployment(a.GetCode()) })
}

func isAboutDeployment(code string) bool {
	return code == problemcode.GitCommitFailed || code == problemcode.GitCommitHeld || code == problemcode.DeploymentFailed
}

// repeatsVerdict reports whether a problem says no more than the verdict of a deployment, and absorbedOutages.
func repeatsVerdict(s *store.Snapshot, p *skepv1.Problem) bool {
	isOtherOutage := func(c *skepv1.Problem) bool { return isOutage(c) && rolledBackBefore(s, c) == nil }
	if !isAboutDeployment(p.GetCode()) || slices.ContainsFunc(p.GetConsequences(), isOtherOutage) {
		return false
	}
	isUnannounced := func(name string) bool {
		if p.GetCode() == problemcode.DeploymentFailed {
			return len(deployments.Summaries(s, name)) == 0
		}
		stack := strings.TrimPrefix(name, model.GitJobPrefix)
		d := deployments.SummaryOf(s, stack, gitsource.Records().Get(s, stack).GetStatus().GetSummaryId()) // nil on an old node
		return !deployments.IsFailure(d.GetVerdict()) && d.GetVerdict() != deployments.Held && !deployments.IsOpen(d)
	}
	return !slices.ContainsFunc(p.GetNames(), isUnannounced)
}

// absorbed returns the problems that have become consequences of failed deployments. They are not news, but neither
// have they ended.
func absorbed(problems []*skepv1.Problem) (list []Finding) {
	for _, p := range problems {
		if !isAboutDeployment(p.GetCode()) {
			continue
		}
		f := Finding{Dormant: true, Subjects: map[string]string{}}
		for _, c := range p.GetConsequences() {
			for _, name := range c.GetNames() {
				f.Subjects[problemcode.Key(c, name)] = name
			}
		}
		if len(f.Subjects) > 0 {
			list = append(list, f)
		}
	}
	return list
}

// isOfDeployment reports whether a rollout is an automatic rollback that the verdict of a deployment covers.
func isOfDeployment(s *store.Snapshot, service *api.Service, r *skepv1.Rollout) bool {
	started := cmp.Or(r.GetStarted(), service.GetMeta().GetUpdatedAt())
	return r.GetKind() == rollout.AutomaticRollback && isDuringDeployment(s, service, started.AsTime())
}

// hasRecord reports whether a revision that restores an earlier one belongs to a rollback or a deployment with a verdict.
func hasRecord(s *store.Snapshot, service *api.Service, r history.Revision) bool {
	if r.Who == history.AutomaticRollback {
		return isDuringDeployment(s, service, r.At.AsTime())
	}
	return slices.ContainsFunc(deployments.Summaries(s, stackname.FromLabel(service.GetSpec().GetAnnotations())),
		func(d *skepv1.DeploymentSummary) bool {
			return d.GetRollback() != nil && d.GetStarted().AsTime().Equal(r.At.AsTime())
		})
}

// isDuringDeployment reports whether a deployment was changing a service's stack at a time.
func isDuringDeployment(s *store.Snapshot, service *api.Service, at time.Time) bool {
	covers := func(d *skepv1.DeploymentSummary) bool {
		isDuring := !at.Before(d.GetStarted().AsTime()) && (d.GetEnded() == nil || !at.After(d.GetEnded().AsTime()))
		return d.GetRevision() != 0 && isDuring
	}
	return slices.ContainsFunc(deployments.Summaries(s, stackname.FromLabel(service.GetSpec().GetAnnotations())), covers)
}
