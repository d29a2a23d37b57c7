package deployer

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/backups"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// This file makes the backups that the label skep.backup.before-deploy asks for, as the first step of a deployment. Like a
// schedule, the label authorizes them, so they need no permission of the deployment's user.

// backupPoll is the interval at which a deployment looks at its backups.
const backupPoll = 250 * time.Millisecond

// backupError is why a backup has failed, or cannot be made.
type backupError struct{ error }

// refusal returns the error of the deployment. Notifications have only its first line.
func (e backupError) refusal(run *skepv1.Deployment) string {
	skip := "add --skip-backup to `skep deploy`"
	if gitsource.IsOfJob(run.GetPerson().GetWho(), run.GetStack()) {
		skip = "run `skep git sync " + run.GetStack() + " --skip-backup`"
	}
	return fmt.Sprintf("the backup before the deployment has failed, so nothing was deployed\n%.1500s\nto deploy without a backup, %s",
		e.Error(), skip)
}

// backUp makes and records the backups of a deployment that has not begun. It returns a backupError if they fail.
func (d Deployer) backUp(ctx context.Context, s *store.Snapshot, run *skepv1.Deployment, p *progress) error {
	hasBegun := deployments.Remaining(run) < len(run.GetServices()) || deployments.DataChangeOf(s, run) != nil
	if hasBegun {
		return nil
	}
	change, slots, err := backups.BeforeDeploy(s, run.GetStack(), deployedBy(run))
	skips := run.GetOptions().GetSkipBackup()
	switch {
	case skips && (change != nil || err != nil):
		p.report(skepv1.DeploymentMessage_KIND_WARNING, "warning: the backup before the deployment is skipped")
	case err != nil:
		return backupError{err}
	}
	if change == nil {
		return nil
	}
	made := map[backups.Series]*skepv1.BackupResult{} // services can share the backups of --all
	for i := 0; !skips && i < len(slots); i++ {
		b, series := change.GetBackups()[i], slots[i].Series()
		if made[series] == nil {
			if made[series], err = d.backUpSlot(ctx, series, b.GetService(), p.newWait(ctx)); err != nil {
				return err
			}
		}
		r := made[series]
		b.Snapshot, b.Time, b.Dump, b.HasDirectories = r.GetSnapshot(), r.GetStartedAt(), r.GetDump(), len(r.GetDirectories()) > 0
		p.report(skepv1.DeploymentMessage_KIND_CHANGE, fmt.Sprintf("made backup %.8s of %s", b.GetSnapshot(), b.GetService()))
		for _, text := range backupWarnings(d.State.View(), b.GetService()) {
			p.report(skepv1.DeploymentMessage_KIND_WARNING, "warning: "+text)
		}
	}
	return p.commit(ctx, func(tx *store.Tx, run *skepv1.Deployment) error {
		if err := deployments.AddDataChange(tx, rand.Reader, run, change); err != nil {
			return err
		}
		run.Waiting = ""
		return deployments.Put(tx, rand.Reader, run)
	})
}

// deployedBy returns the services of a deployment. The deployment itself reports those that are invalid.
func deployedBy(run *skepv1.Deployment) (list []backups.Deployed) {
	for _, stored := range run.GetServices() {
		var s skepclient.DeploymentService
		if json.Unmarshal(stored.GetDefinition(), &s) != nil {
			continue
		}
		if spec, err := convert.StoreServiceSpec(s.Spec, nil); err == nil {
			list = append(list, backups.Deployed{Spec: spec, Unchanged: s.Unchanged})
		}
	}
	return list
}

// backUpSlot requests a backup, and waits for its result.
func (d Deployer) backUpSlot(
	ctx context.Context, series backups.Series, service string, show func([]string),
) (*skepv1.BackupResult, error) {
	var asked *skepv1.BackupStatus
	var fault error
	_, err := d.State.Update(ctx, func(tx *store.Tx) error {
		var slot backups.Slot
		if slot, fault = readySlot(tx.Snapshot(), series, service); fault != nil {
			return nil //nolint:nilerr // it is no error of the write, which the caller would repeat
		}
		asked = slot.Enrolled(time.Now())
		asked.BackupsRequested++
		return backups.Put(tx, rand.Reader, asked)
	})
	for ; err == nil && fault == nil; err = backoff.Sleep(ctx, backupPoll) {
		s := d.State.View()
		switch result, _ := backups.ResultOf(backups.List(s), asked, false); {
		case result == nil:
		case result.GetError() != "" || result.GetSnapshot() == "":
			why := cmp.Or(result.GetError(), "it has left out all data: `skep volume ls` says why")
			return nil, backupError{fmt.Errorf("back up %s: %s", service, why)}
		default:
			return result, nil
		}
		var slot backups.Slot
		if slot, fault = readySlot(s, series, service); fault == nil {
			waiting, _ := slot.Waiting(s, backups.InProgress(s), time.Now())
			show([]string{cmp.Or(waiting, "backing up "+service)})
		}
	}
	if err != nil {
		return nil, err
	}
	return nil, backupError{fault}
}

// readySlot returns the slot of a series, unless its backup cannot proceed.
func readySlot(s *store.Snapshot, series backups.Series, service string) (backups.Slot, error) {
	slots := backups.Take(s).SlotsOf(service)
	at := slices.IndexFunc(slots, func(slot backups.Slot) bool { return slot.Series() == series })
	if at < 0 {
		return backups.Slot{}, fmt.Errorf("service %s was removed, or is no longer backed up", service)
	}
	return slots[at], slots[at].CheckUnhindered(s)
}

// backupWarnings says what the backup of a slot does not protect.
func backupWarnings(s *store.Snapshot, service string) (list []string) {
	for _, place := range backups.Take(s).Uncovered(service) {
		list = append(list, backups.Describe(place))
	}
	return list
}
