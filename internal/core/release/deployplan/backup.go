package deployplan

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/warning"
)

// backup is one that this leader has requested.
type backup struct {
	series backups.Series
	asked  *skepv1.BackupStatus
	// result is nil until the backup is made.
	result *skepv1.BackupResult
	// isReported is set once the record has a line about the wait.
	isReported bool
}

// backUp makes the backups of a deployment, one at a time. It reports whether they are done.
func (d *decision) backUp() (isDone bool) {
	var list []backups.Deployed
	for _, s := range d.memory.services {
		list = append(list, backups.Deployed{Spec: s.spec, Unchanged: s.GetUnchanged()})
	}
	change, slots, err := backups.BeforeDeploy(d.State, d.Stack, list)
	switch skips := d.run.GetOptions().GetSkipBackup(); {
	case skips && (change != nil || err != nil):
		deployments.Warn(d.run, warning.Backup, "warning: the backup before the deployment is skipped")
		slots = nil
	case err != nil:
		d.refuse(err)
		return false
	}
	for i, slot := range slots {
		b := change.GetBackups()[i]
		r := d.awaitBackup(slot, b.GetService())
		if r == nil {
			return false
		}
		b.Snapshot, b.Time, b.Dump, b.HasDirectories = r.GetSnapshot(), r.GetStartedAt(), r.GetDump(), len(r.GetDirectories()) > 0
	}
	for _, b := range change.GetBackups()[:len(slots)] {
		deployments.Report(d.run, skepv1.DeploymentMessage_KIND_CHANGE, fmt.Sprintf("made backup %.8s of %s", b.GetSnapshot(), b.GetService()))
		for _, place := range backups.Take(d.State).Uncovered(b.GetService()) {
			deployments.Warn(d.run, warning.Backup, "warning: "+backups.Describe(place))
		}
	}
	d.plan.dataChange, d.run.Waiting = change, ""
	return true
}

// awaitBackup requests the backup of a slot, and returns its result once it is made. Services can share the backups of
// --all.
func (d *decision) awaitBackup(slot backups.Slot, service string) *skepv1.BackupResult {
	at := slices.IndexFunc(d.memory.backups, func(b backup) bool { return b.series == slot.Series() })
	if at < 0 {
		at, d.memory.backups = len(d.memory.backups), append(d.memory.backups, backup{series: slot.Series()})
	}
	b := &d.memory.backups[at]
	if b.asked != nil && b.result == nil {
		b.result, _ = backups.ResultOf(backups.List(d.State), b.asked, false)
	}
	switch {
	case b.result == nil:
		d.requestBackup(b, slot, service)
	case b.result.GetError() != "" || b.result.GetSnapshot() == "":
		d.refuse(fmt.Errorf("back up %s: %s", service, cmp.Or(b.result.GetError(), "it has left out all data: `skep volume ls` says why")))
	default:
		return b.result
	}
	return nil
}

// requestBackup asks for a backup unless that has been done, and reports what it waits for.
func (d *decision) requestBackup(b *backup, slot backups.Slot, service string) {
	waiting, _ := slot.Waiting(d.State, backups.InProgress(d.State), d.now)
	switch node, err := d.State.Node(slot.NodeID()), slot.CheckUnhindered(d.State); {
	case mayReconnect(node):
		waiting = "waiting for node " + model.NodeName(node) + " to reconnect"
	case err != nil:
		d.refuse(err)
		return
	case b.asked == nil:
		b.asked = slot.Enrolled(d.now)
		b.asked.BackupsRequested++
		d.plan.backup = &backupRequest{slot, b.asked}
	}
	deployments.ReportWait(d.run, cmp.Or(waiting, "backing up "+service), !b.isReported)
	b.isReported, d.plan.Wake = true, d.now.Add(readInterval)
}

// mayReconnect reports whether a node is neither ready nor declared down, as after a change of the leader.
func mayReconnect(n *api.Node) bool {
	state := n.GetStatus().GetState()
	return n != nil && state != api.NodeStatus_READY && state != api.NodeStatus_DOWN
}

// refuse ends a deployment whose backup has failed, or cannot be made.
func (d *decision) refuse(err error) {
	skip := "add --skip-backup to `skep deploy`"
	if gitsource.IsOfJob(d.run.GetPerson().GetWho(), d.Stack) {
		skip = "run `skep git sync " + d.Stack + " --skip-backup`"
	}
	refusal := missed(deployments.Refused, deployments.NewFailure(deployments.CodeBackupFailed, "", fmt.Sprintf("%.1500s", err), skip))
	d.plan.updated = &refusal
}
