package ui

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// anyNode is the choice that leaves the node to the swarm. It is not a valid host name.
const anyNode = "(automatic)"

// volumePlan begins the plan of an action on the volumes of the slot that a form names.
func volumePlan(form url.Values, verb string) (p *plan, slot string) {
	slot = form.Get("volume")
	return &plan{Title: verb + " the volume of " + slot, Back: address("volume", "name", slot)}, slot
}

// chooseNode adds the choice of a node to a plan, and returns it; "" leaves it to the swarm.
func (c *caller) chooseNode(ctx context.Context, p *plan, form url.Values) (string, error) {
	nodes, err := c.NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return "", err
	}
	var names []string
	for _, n := range nodes.Items {
		if n.Status.State == swarm.NodeStateReady && n.Spec.Availability == swarm.NodeAvailabilityActive {
			names = append(names, n.Description.Hostname)
		}
	}
	choice := cmp.Or(form.Get("to"), anyNode)
	p.Fields = []field{{Name: "to", Label: "Node", Type: "select", Value: choice, Options: append([]string{anyNode}, sortedSet(names)...)}}
	return strings.TrimPrefix(choice, anyNode), nil
}

// showTransfer describes a transfer in a plan.
func (p *plan) showTransfer(t *skepv1.VolumeTransfer, more ...string) {
	var slots []string
	for _, slot := range t.GetSlots() {
		slots = append(slots, volumes.SlotName(slot))
	}
	more = append(more, planfmt.RestoredPlaces(t)...)
	if len(slots) > 0 && transfers.HasSource(t) && !t.GetInPlace() {
		more = append(more, "tasks that stop for the switch: "+phrase.Few(slots), "the old copy is kept for a day")
	}
	p.Lines = []planfmt.Line{{Text: "start the " + transfers.Title(t), More: more}}
	p.Seen = fmt.Sprint(transfers.Title(t), slots, t.GetFromNodeId(), t.GetBackup().GetSnapshot(), t.GetInPlace())
}

func planMove(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	p, slot := volumePlan(form, "Move")
	node, err := c.chooseNode(ctx, p, form)
	if err != nil {
		return p, err
	}
	t, err := c.skep.MoveVolume(ctx, &skepv1.MoveVolumeRequest{Name: slot, Node: node, DryRun: true})
	if err != nil {
		return p, err
	}
	p.showTransfer(t, "from node "+t.GetFrom()+", "+sizeText(float64(t.GetBytes())))
	p.Command = "skep volume move " + printable.Command(slot) + " --to " + printable.Command(t.GetTo())
	p.Apply = func(ctx context.Context) (string, error) {
		_, err := c.skep.MoveVolume(ctx, &skepv1.MoveVolumeRequest{Name: slot, Node: t.GetToNodeId()})
		return "", err
	}
	return p, nil
}

// planRestore restores the backup that a form names, or the newest.
func planRestore(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	p, slot := volumePlan(form, "Restore")
	node, err := c.chooseNode(ctx, p, form)
	if err != nil {
		return p, err
	}
	backup := &skepv1.BackupSelector{Name: slot, Snapshot: form.Get("backup")}
	t, err := c.skep.RestoreVolume(ctx, &skepv1.RestoreVolumeRequest{Backup: backup, Node: node, DryRun: true})
	// The page is that of volumes, and only the command overwrites directories.
	if e, ok := errors.AsType[*skepclient.Error](err); ok && e.StatusCode == http.StatusConflict {
		if name := c.volumeOf(ctx, slot); name != "" {
			slot, backup.Name = name, name
			t, err = c.skep.RestoreVolume(ctx, &skepv1.RestoreVolumeRequest{Backup: backup, Node: node, DryRun: true})
		}
	}
	if err != nil {
		return p, err
	}
	backup.Snapshot = t.GetBackup().GetSnapshot()
	taken := t.GetBackup().GetTime().AsTime().UTC().Format(time.DateTime) + " UTC"
	more := []string{fmt.Sprintf("from backup %.8s of %s, %s", backup.GetSnapshot(), taken, sizeText(float64(t.GetBytes())))}
	for _, warning := range t.GetWarnings() {
		more = append(more, "warning: "+warning)
	}
	p.showTransfer(t, append(more, planfmt.SinceBackup(t.GetSinceBackup())...)...)
	p.Warning = "The service continues without the data that was written after " + taken + "."
	p.Command = fmt.Sprintf("skep volume restore %s --backup %.8s --node %s",
		printable.Command(slot), backup.GetSnapshot(), printable.Command(t.GetTo()))
	p.Apply = func(ctx context.Context) (string, error) {
		_, err := c.skep.RestoreVolume(ctx, &skepv1.RestoreVolumeRequest{Backup: backup, Node: t.GetToNodeId()})
		return "", err
	}
	return p, nil
}

// volumeOf returns the name of a volume that only the node of a slot has, or "" if there is none or that cannot be told.
func (c *caller) volumeOf(ctx context.Context, slot string) string {
	records, _ := c.skep.ListVolumes(ctx, "") // the caller has an error to show
	i := slices.IndexFunc(records.GetSlots(), func(r *skepv1.SlotVolumes) bool { return volumes.SlotName(r) == slot })
	if i < 0 {
		return ""
	}
	own := records.GetSlots()[i].GetCurrent()
	for _, v := range own.GetVolumes() {
		if !slices.ContainsFunc(records.GetSlots(), func(r *skepv1.SlotVolumes) bool {
			return volumes.Has(r.GetCurrent(), v.GetName()) && r.GetCurrent().GetNodeId() != own.GetNodeId()
		}) {
			return v.GetName()
		}
	}
	return ""
}

// latestTransfer returns the transfer that a form names, unless a newer one has taken its place.
func (c *caller) latestTransfer(ctx context.Context, form url.Values) (*skepv1.VolumeTransfer, error) {
	slot, err := volumes.SlotNamed(form.Get("volume"))
	if err != nil {
		return nil, err
	}
	all, err := c.skep.ListTransfers(ctx)
	if err != nil {
		return nil, err
	}
	for _, t := range slices.Backward(all.GetTransfers()) {
		if t.GetId() == form.Get("transfer") {
			return t, nil
		}
		if transfers.Involves(t, slot) && t.GetStep() != skepv1.VolumeTransfer_FAILED {
			break
		}
	}
	return nil, model.Errorf(model.Precondition, "this is no longer the latest move or restore of %s", volumes.SlotName(slot))
}

// revertibleTransfer returns the transfer that a form names, unless a revert would now undo another.
func (c *caller) revertibleTransfer(ctx context.Context, form url.Values) (*skepv1.VolumeTransfer, error) {
	slot, err := volumes.SlotNamed(form.Get("volume"))
	if err != nil {
		return nil, err
	}
	s, err := c.snapshot(ctx)
	if err != nil {
		return nil, err
	}
	if t := transfers.Revertible(s, slot); t != nil && t.GetId() == form.Get("transfer") {
		return t, transfers.CheckIdle(s, slot)
	}
	return nil, model.Errorf(model.Precondition, "this is no longer the latest move or restore of %s", volumes.SlotName(slot))
}

func planRevert(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	p, slot := volumePlan(form, "Revert")
	t, err := c.revertibleTransfer(ctx, form)
	if err != nil {
		return p, err
	}
	p.Warning = "The service continues without the data that was written after the " + transfers.Title(t) + "."
	p.Lines = []planfmt.Line{{
		Text: slot + " restarts on the old copy on node " + t.GetFrom(),
		More: []string{"the copy in use is kept for a day, and further reverts go back to it, unless its node is lost"},
	}}
	p.Command, p.Seen = "skep volume revert "+printable.Command(slot), t.GetId()
	p.Apply = func(ctx context.Context) (string, error) {
		_, err := c.skep.RevertVolume(ctx, &skepv1.VolumeSelector{Name: slot})
		return "", err
	}
	return p, nil
}

func planCancel(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	p, slot := volumePlan(form, "Cancel the transfer of")
	t, err := c.latestTransfer(ctx, form)
	if err != nil {
		return p, err
	}
	effect := "the new copy is deleted, and the current one is kept"
	if len(transfers.Overwritten(t)) > 0 {
		effect = "if it has begun to write in place, no task starts on that data until you repeat the restore"
	}
	p.Lines = []planfmt.Line{{Text: "cancel the " + transfers.Title(t), More: []string{effect}}}
	p.Command, p.Seen = "skep volume cancel "+printable.Command(slot), t.GetId()
	p.Apply = func(ctx context.Context) (string, error) {
		_, err := c.skep.CancelTransfer(ctx, &skepv1.VolumeSelector{Name: slot})
		return "", err
	}
	return p, nil
}

// planBackup returns the plan function that requests a backup, or a restore test.
func planBackup(test bool) func(context.Context, *caller, url.Values) (*plan, error) {
	verb, command := "Back up", "backup"
	if test {
		verb, command = "Test a restore of", "test"
	}
	return func(ctx context.Context, c *caller, form url.Values) (*plan, error) {
		p, slot := volumePlan(form, verb)
		service, _, _ := strings.Cut(slot, ".")
		found, err := c.ServiceInspect(ctx, service, client.ServiceInspectOptions{})
		if err != nil {
			return p, err
		}
		config, err := backups.ParseConfig(backups.EffectiveLabels(found.Service.Spec.Labels))
		if err != nil {
			return p, err
		}
		what := "a backup starts, in the mode " + string(config.Mode)
		switch {
		case test:
			what = "the newest backup is restored into a temporary volume and verified"
		case config.Mode == backups.Pause:
			what += ": " + slot + " is paused while the last changes are copied"
		case config.Mode == backups.Stop:
			what += ": " + slot + " is stopped while the last changes are copied"
		}
		p.Lines, p.Command, p.Seen = []planfmt.Line{{Text: what}}, "skep volume "+command+" "+printable.Command(slot), what
		p.Apply = func(ctx context.Context) (string, error) {
			_, err := c.skep.RequestBackup(ctx, &skepv1.RequestBackupRequest{Name: slot, Test: test})
			return "", err
		}
		return p, nil
	}
}
