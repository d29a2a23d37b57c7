package swarmcmd

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/recoveryplan"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// aliveWithin is how recent a write to a target suggests that its swarm still runs.
const aliveWithin = time.Hour

// printPlan lists what a recovery brings back, and what it does not. The warnings go to standard error, also with --json.
func printPlan(a *cmdutil.App, plan *skepv1.RecoveryPlan) error {
	r := plan.GetRecovery()
	switch {
	case plan.GetBegun() && recoveryplan.IsComplete(r):
		a.Infof("This swarm was recovered from the target %s, with these backups. For what a recovery would bring back now, "+
			"run this command on a server outside the swarm; `skep volume ls` lists the newest backups.", cmdutil.Ago(r.GetStartedAt().AsTime()))
	case plan.GetBegun():
		a.Infof("This swarm is being recovered from the target, with these backups.")
	default:
		a.Infof("Swarm %s with %s, as it was %s. Its backups have %s.", plan.GetSwarmId(), phrase.Plural(len(plan.GetServices()), "service"),
			cmdutil.Ago(r.GetSavedAt().AsTime()), cmdutil.ByteSize(int64(recoveryplan.Bytes(r))))
	}
	rows, warnings := planRows(r)
	if len(rows) > 0 && !a.JSON {
		a.Infof("")
		if err := a.Table([]string{"DATA", "SERVICES", "NODE", "BACKUP", "BACKUP SIZE", "FILE SYSTEM HERE"}, rows); err != nil {
			return err
		}
		a.Infof("")
	}
	if at := plan.GetWrittenAt(); at != nil && time.Since(at.AsTime()) < aliveWithin {
		warnings = append(warnings, fmt.Sprintf("the swarm has written to the target %s, so it may be alive: "+
			"make sure that its servers are off, because two swarms would run the same services and jobs",
			cmdutil.Ago(at.AsTime())))
	}
	if plan.GetLeavesSwarm() {
		warnings = append(warnings, "the recovered swarm replaces the empty one that this node is in")
	}
	for _, warning := range slices.Concat(plan.GetWarnings(), warnings) {
		a.Warn(warning)
	}
	if plan.GetRefusal() != "" {
		a.Warn(plan.GetRefusal())
	}
	return nil
}

// planRows returns a row for each place and image. Only the first place of a backup has its size.
func planRows(r *skepv1.Recovery) (rows [][]string, warnings []string) {
	sized := map[string]bool{}
	for _, p := range r.GetPlaces() {
		b, backup, size, disk := p.GetBackup(), "none", "-", "-"
		if b != nil {
			backup, size = fmt.Sprintf("%.8s, %s", b.GetSnapshot(), cmdutil.Ago(b.GetTime().AsTime())), "as above"
		}
		if b != nil && !sized[b.GetSnapshot()] {
			size, sized[b.GetSnapshot()] = cmdutil.ByteSize(int64(p.GetBackupBytes())), true
		}
		if p.GetDump() {
			backup = "only a dump: " + backup
		} else if p.GetError() != "" {
			backup, warnings = "see below", append(warnings, recoveryplan.Title(p)+": "+p.GetError())
		}
		if p.GetFileSystem() != "" {
			disk = fmt.Sprintf("%s, %s free", p.GetFileSystem(), cmdutil.ByteSize(int64(p.GetFreeBytes())))
		}
		rows = append(rows, []string{recoveryplan.Title(p), servicesOf(p), cmdutil.OrDash(p.GetHostname()), backup, size, disk})
	}
	for _, i := range r.GetImages() {
		backup, size := "none", "-"
		if i.GetSnapshot() != "" {
			backup, size = fmt.Sprintf("%.8s", i.GetSnapshot()), cmdutil.ByteSize(int64(i.GetBytes()))
		}
		rows = append(rows, []string{"image " + i.GetName(), "-", "-", backup, size, "-"})
	}
	return rows, warnings
}

func servicesOf(p *skepv1.RecoveryPlace) string {
	var names []string
	for _, slot := range p.GetSlots() {
		if !slices.Contains(names, slot.GetService()) {
			names = append(names, slot.GetService())
		}
	}
	return phrase.Few(names)
}

// printReport lists what runs, what waits and why, and the steps that remain.
func printReport(a *cmdutil.App, report *skepv1.RecoveryReport) error {
	var rows [][]string
	for _, s := range report.GetServices() {
		state, data := strings.ToLower(s.GetState().String()), "-"
		if s.GetState() == skepv1.RecoveredService_WITHOUT_BACKUP {
			state = "waiting"
		}
		if s.GetDataFrom() != nil {
			data = cmdutil.Ago(s.GetDataFrom().AsTime())
		}
		rows = append(rows, []string{s.GetName(), state, data, cmdutil.OrDash(s.GetReason())})
	}
	a.Infof("")
	if len(rows) > 0 {
		if err := a.Table([]string{"SERVICE", "STATE", "DATA FROM", "REASON"}, rows); err != nil {
			return err
		}
	}
	a.Infof("\nRemaining steps:")
	for _, step := range report.GetSteps() {
		a.Infof("- %s", step)
	}
	return nil
}
