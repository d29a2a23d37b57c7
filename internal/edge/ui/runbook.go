package ui

import (
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/reruns"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file shows the backup before a migration, and lets a user skip it.

const skipBackupField, skipBackupFlag = "skipbackup", "--skip-backup"

// backsUpFirst reports whether a deployment of a stack may begin with a backup. A commit that has failed may have the
// label, although no service has it yet.
func backsUpFirst(s *store.Snapshot, stack string) bool {
	for service := range s.ServicesOfStack(stack) {
		if backups.AsksBeforeDeploy(service.GetSpec().GetAnnotations().GetLabels()) {
			return true
		}
	}
	list := deployments.Summaries(s, stack)
	return len(list) > 0 && list[0].GetFailure().GetCode() == deployments.CodeBackupFailed
}

// fileBacksUpFirst does the same for a compose file.
func fileBacksUpFirst(stack *compose.Stack) bool {
	return slices.ContainsFunc(stack.Services, func(s compose.Service) bool { return backups.AsksBeforeDeploy(s.Spec.Labels) })
}

// undoneMigrations returns the migrations that are due to run again, and that an edit leaves as they are. They may have
// the version that damaged the data, and an edit deploys no new code.
func (c *caller) undoneMigrations(stack string, base, edited *compose.Stack) ([]string, error) {
	at, err := c.follow()
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(reruns.Of(at.Snapshot(), stack))), func(name string) bool {
		isNamed := func(s compose.Service) bool { return s.Spec.Name == name }
		before, after := slices.IndexFunc(base.Services, isNamed), slices.IndexFunc(edited.Services, isNamed)
		return before < 0 || after < 0 || !reflect.DeepEqual(base.Services[before].Spec, edited.Services[after].Spec)
	}), nil
}

// offerSkipBackup adds the checkbox to a plan that has its command, and returns its value.
func (p *plan) offerSkipBackup(form url.Values) bool {
	skip := field{
		Name: skipBackupField, Label: "Skip the backup before a migration, which you need if the migration damages data", Type: "checkbox",
		Value: form.Get(skipBackupField),
	}
	p.Choices = append(p.Choices, skip)
	if skip.checked() && p.Command != "" {
		p.Command += " " + skipBackupFlag
	}
	return skip.checked()
}

// addBackupFacts names the backups that a deployment has made.
func addBackupFacts(head *summary, d *skepv1.DeploymentSummary) {
	if d.GetSkippedBackup() {
		head.Facts.add("Backup", text("Skipped"))
	}
	for _, b := range d.GetBackups() {
		if b.GetSnapshot() != "" {
			head.Facts.add("Backup", code(fmt.Sprintf("%.8s", b.GetSnapshot())), text(" of "+b.GetService()+", "), ago(b.GetTime().AsTime()))
		}
	}
}

// runbookNotice says how to return to the data from before a deployment's migration, if that may be necessary.
func (v *view) runbookNotice(d *skepv1.DeploymentSummary) []notice {
	lines := runbookLines(rollback.RunbookOf(v.s, d, v.now))
	if len(lines) == 0 {
		return nil
	}
	return []notice{{State: Idle, Title: "If the migration has damaged data", Lines: lines}}
}

// runbookLines formats a runbook, which may be nil.
func runbookLines(w *skepv1.Runbook) (lines []cell) {
	if w == nil {
		return nil
	}
	for _, sentence := range append([]string{w.GetText()}, w.GetNotes()...) {
		lines = append(lines, prose(sentence))
	}
	for i, step := range w.GetSteps() {
		l := prose(fmt.Sprintf("%d. %s", i+1, capitalized(step.GetTitle())))
		if len(step.GetCommands()) > 0 {
			l = append(l, output(strings.Join(step.GetCommands(), "\n")))
		}
		lines = append(lines, l)
	}
	return lines
}
