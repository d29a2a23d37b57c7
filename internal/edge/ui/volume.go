package ui

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// volumePage shows the volumes of one slot, with their moves and backups.
func volumePage(v *view) []section {
	r, err := volumes.Resolve(v.s, v.name())
	if err != nil {
		return v.notFound("volume")
	}
	slot, c, found := volumes.SlotName(r), r.GetCurrent(), v.nodeVolumes().Value
	backedUp, err := backups.Take(v.s).Find(slot)
	status := backedUp.Status
	if err != nil { // its schedule may have ended
		status = backups.Status(v.s, r)
	}
	head := summary{Status: cell{v.volumeBadge(r)}, Toolbar: toolbar{v.button("move", "volume", slot)}}
	head.Facts.add("Volume", text(volumes.Names(c)))
	head.Facts.add("Service", v.serviceLink(r.GetService()))
	head.Facts.add("Node", v.nodeLink(c.GetNodeId(), c.GetHostname()))
	head.Facts.add("Size", copySize(c, found))
	var details facts
	details.add("Held", text(capitalized(r.GetHeld())))
	if r.GetStay() {
		details.add("Placement", prose("Only on the node with its data (`skep.stay`)")...)
	} else if r.GetProtected() {
		details.add("Placement", text("Only on the node with its data"))
	}
	for _, other := range r.GetOthers() {
		details.add("Copy left behind", v.nodeLink(other.GetNodeId(), other.GetHostname()), detail(whenStamp(other.GetLeftAt())))
	}
	if status == nil {
		details.add("Backups", dim("Not configured"))
	} else {
		head.Toolbar = append(head.Toolbar, v.button("backup", "volume", slot))
		if status.GetGood() != nil {
			head.Toolbar = append(head.Toolbar, v.button("test", "volume", slot))
		}
		if config := backedUp.Config; err == nil && backedUp.Err == nil {
			details.add("Backup schedule", code(backedUp.Labels[volumespec.BackupLabel]))
			details.add("Backup mode", text(string(config.Mode)))
		}
		details.add("Backup target", text(status.GetTarget()))
		details.add("Backup running since", whenStamp(status.GetRunningSince()))
		details.add("Last backup", lastResult(status.GetGood(), status.GetLast())...)
		details.add("Backup error", text(status.GetLast().GetError()))
		details.add("Last restore test", lastResult(status.GetGoodTest(), status.GetLastTest())...)
		details.add("Restore test error", text(status.GetLastTest().GetError()))
	}
	if !v.volumeAvailable(r) { // only a restore can help
		head.Toolbar = nil
	}
	return slices.Concat([]section{head.section(), v.problemsOf(ofServices(r.GetService())), v.transfersCard(r)},
		in(mainColumn, v.backupsCard(slot, status)),
		in(sideColumn, card("details-card", "Details", details.block("details")), v.recentEvents(timeline.Query{Service: r.GetService()})))
}

// backupsCard lists the backups in a slot's repository, the newest first.
func (v *view) backupsCard(slot string, status *skepv1.BackupStatus) section {
	t := table{
		Columns: []column{{Name: "Time"}, {Name: "ID"}, {Name: "Mode"}, {"Size", numeric}, {"Actions", buttons}},
		Empty:   nothing("No backups", "Add a target with `skep volume target add --all`."),
	}
	if status != nil {
		t.Empty = nothing("No backups yet", "")
	}
	if status.GetGood() == nil && status.GetMissing() == nil && status.GetLast().GetSnapshot() == "" {
		return card("backups-card", "Backups", t.block("backups"))
	}
	found := remote[*skepv1.ListVolumeBackupsResponse]{
		Key:   fmt.Sprintf("backups %s %d %d", slot, status.GetLast().GetNumber(), status.GetGoodTest().GetNumber()),
		Every: 5 * time.Minute, Wait: briefly, // it runs restic, and the key changes with each backup
		Fetch: func(ctx context.Context, c *caller) (*skepv1.ListVolumeBackupsResponse, error) {
			return c.skep.ListVolumeBackups(ctx, &skepv1.BackupSelector{Name: slot})
		},
	}.get(v)
	if e, is := found.missing("the backups"); is {
		t.Empty = e
	}
	list := slices.Clone(found.Value.GetBackups())
	slices.Reverse(list)
	list, t.Pager = paged(v, "page", list)
	for _, b := range list {
		id := b.GetSnapshot()[:min(len(b.GetSnapshot()), 8)]
		first, action := cell{whenStamp(b.GetTime())}, cell{v.button("restore", "volume", slot, "backup", id)}
		if b.GetTested() {
			first = append(first, text(" "), tag("tested"))
		}
		if b.GetTestFailed() {
			first = append(first, text(" "), tag("test failed"))
		}
		if b.GetForeign() {
			first = append(first, text(" "), tag("another swarm"))
		}
		if backups.IsDump(b) {
			action = nil // the application's own tool restores it
		}
		t.add(id, first, cell{code(id)}, cell{text(b.GetMode())}, cell{text(sizeText(float64(b.GetBytes())))}, action)
	}
	return card("backups-card", "Backups", t.block("backups"))
}

// transfersCard lists the recent moves, restores and reverts of one slot or all, the newest first.
func (v *view) transfersCard(of *skepv1.SlotVolumes) section {
	all := transfers.List(v.s)
	list := slices.DeleteFunc(slices.Clone(all), func(t *skepv1.VolumeTransfer) bool { return of != nil && !transfers.Involves(t, of) })
	if len(list) == 0 {
		return card("transfers-card", "")
	}
	var running []*skepv1.VolumeTransfer // only the leader knows their progress
	if slices.ContainsFunc(list, func(t *skepv1.VolumeTransfer) bool { return !transfers.Ended(t) }) {
		running = remote[*skepv1.ListTransfersResponse]{
			Key: "transfers", Every: time.Second, Wait: briefly,
			Fetch: func(ctx context.Context, c *caller) (*skepv1.ListTransfersResponse, error) {
				return c.skep.ListTransfers(ctx)
			},
		}.get(v).Value.GetTransfers()
	}
	slices.SortFunc(list, func(a, b *skepv1.VolumeTransfer) int {
		return b.GetStartedAt().AsTime().Compare(a.GetStartedAt().AsTime())
	})
	t := table{Columns: []column{{"Operation", names}, {"Status", status}, {Name: "Started"}, {"Progress", prosaic}, {"Actions", buttons}}}
	list, t.Pager = paged(v, "transfers", list)
	for _, one := range list {
		if i := slices.IndexFunc(running, func(r *skepv1.VolumeTransfer) bool {
			return r.GetId() == one.GetId() && r.GetStep() == one.GetStep()
		}); i >= 0 {
			one = running[i]
		}
		state, progress, action := v.transferState(one, all)
		t.add(transfers.Title(one), prose(capitalized(transfers.Title(one))), cell{state}, cell{whenStamp(one.GetStartedAt())}, progress, action)
	}
	return card("transfers-card", "Moves and restores", t.block("transfers"))
}

func (v *view) transferState(t *skepv1.VolumeTransfer, all []*skepv1.VolumeTransfer) (state span, progress, action cell) {
	progress = prose(capitalized(strings.TrimPrefix(transfers.State(t), "failed: ")))
	button := func(name string) cell {
		if len(t.GetSlots()) == 0 {
			return nil
		}
		return cell{v.button(name, "volume", volumes.SlotName(t.GetSlots()[0]), "transfer", t.GetId())}
	}
	switch {
	case transfers.Retains(v.s, t) && len(t.GetSlots()) > 0:
		if slot := t.GetSlots()[0]; transfers.Ended(transfers.Last(all, slot)) && transfers.Revertible(v.s, slot).GetId() == t.GetId() {
			action = button("revert")
		}
		return badge(OK, "Done"), cell{text("The old copy is kept on " + t.GetFrom() + " for a day.")}, action
	case t.GetStep() == skepv1.VolumeTransfer_DONE:
		return badge(OK, "Done"), nil, nil
	case t.GetCanceled() && transfers.Ended(t):
		return badge(Idle, "Canceled"), nil, nil
	case transfers.Ended(t):
		return badge(Down, "Failed"), progress, nil
	case t.GetStep() == skepv1.VolumeTransfer_COPYING && t.GetBytes() > 0:
		progress = append(progress, line(meter(float64(t.GetCopiedBytes()), float64(t.GetBytes()))...))
	}
	return badge(Changing, "In progress"), progress, button("cancel")
}
