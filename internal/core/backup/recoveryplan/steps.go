package recoveryplan

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/reruns"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Steps returns what a user has to check after a state was recovered with the backups of a record.
func Steps(s *store.Snapshot, r *skepv1.Recovery) (steps []string) {
	add := func(format string, values ...any) {
		if step := fmt.Sprintf(format, values...); !slices.Contains(steps, step) {
			steps = append(steps, step)
		}
	}
	add("if the new servers have other addresses, point the DNS records of your sites at them")
	add("compose files and env files are in no backup, unless a service mounts them: get them from your own copy before the next deployment")
	for _, p := range r.GetPlaces() {
		if p.GetBackup() == nil || p.GetReadOnly() {
			continue
		}
		for _, slot := range p.GetSlots() {
			dump := backups.Status(s, slot).GetGood()
			if HasFiles(p) && dump.GetDump() && dump.GetStartedAt().AsTime().Sub(p.GetBackup().GetTime().AsTime()) > time.Hour {
				add("%s has a dump from %s, which is newer than its restored files: `skep volume dump %[1]s --at %[2]s` prints it",
					volumes.SlotName(slot), dump.GetEndedAt().AsTime().Add(time.Second).Format(time.RFC3339))
			}
		}
		since := restores.Since(s, &skepv1.VolumeTransfer{Slots: p.GetSlots(), Backup: p.GetBackup()})
		for _, job := range since.GetJobs() {
			switch service := serviceNamed(s, job.GetName()); {
			case service == nil:
				add("%s has run after a backup of its stack, whose data lacks its changes: repeat it with `skep run`", job.GetName())
			case HasFiles(p) && reruns.IsMigration(s, service): // the restore marks it for status, and for the next deployment
			default:
				add("job %s has run after a backup of its stack, whose data lacks its changes: run it again with `skep restart %[1]s`",
					job.GetName())
			}
		}
		for _, secret := range since.GetSecrets() {
			add("secret %s has changed after a backup of its stack, whose data may expect the earlier value: set that with "+
				"`skep secret rotate %[1]s < FILE`", secret.GetName())
		}
		if p.GetBackup().GetTime().AsTime().After(r.GetSavedAt().AsTime()) && backups.Inputs(s) != "" {
			add("some data is newer than the state, which is from %s: set the secrets and variables that changed after that with "+
				"`skep secret rotate` and `skep env set`, and repeat later deployments", r.GetSavedAt().AsTime().Format(time.RFC3339))
		}
	}
	if pki.ManagersKEK(s.Cluster()) != nil {
		add("the swarm locks its managers with the unlock key that it had: `skep lock key` shows it")
	}
	var names []string
	for _, u := range users.Users(s) {
		names = append(names, u.GetName())
	}
	if len(names) > 0 {
		add("users have the access that they had when the state was saved (%s): repeat any later `skep user rm` or `skep user set`, "+
			"then run `skep user ca --rotate`, and `skep user renew NAME` for each user", strings.Join(names, ", "))
	}
	return steps
}

// LostNodes returns the nodes of a state that a restored one lacks, and those that an unfinished recovery of it had lost.
func LostNodes(before, after *store.Snapshot, earlier *skepv1.Recovery) (list []*skepv1.LostNode) {
	if !IsComplete(earlier) {
		list = earlier.GetLostNodes()
	}
	for n := range before.Nodes() {
		if after.Node(n.GetId()) == nil {
			list = append(list, &skepv1.LostNode{Id: n.GetId(), Hostname: model.NodeName(n), Labels: n.GetSpec().GetAnnotations().GetLabels()})
		}
	}
	return list
}
