package transfers

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/storage/holds"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file has what restores add that write in place: to directories, and to volumes without room for a second copy. They
// do so in the step INSTALLING. A hold keeps all tasks from these places, and outlasts a failure in that step.

// Overwritten returns the directories and the volumes that a transfer writes in place.
func Overwritten(t *skepv1.VolumeTransfer) []string {
	if t.GetInPlace() {
		return slices.Concat(Names(t), Paths(t))
	}
	return Paths(t)
}

// ByBackup divides a restore into one part for each of its backups.
func ByBackup(t *skepv1.VolumeTransfer) (parts []*skepv1.VolumeTransfer) {
	partOf := func(b *skepv1.BackupLocator) *skepv1.VolumeTransfer {
		if b == nil {
			b = t.GetBackup()
		}
		if i := slices.IndexFunc(parts, func(p *skepv1.VolumeTransfer) bool { return proto.Equal(p.GetBackup(), b) }); i >= 0 {
			return parts[i]
		}
		part := proto.CloneOf(t)
		part.Backup, part.Volumes, part.Directories = b, nil, nil
		parts = append(parts, part)
		return part
	}
	for _, v := range t.GetVolumes() {
		part := partOf(v.GetBackup())
		part.Volumes = append(part.Volumes, v)
	}
	for _, d := range t.GetDirectories() {
		part := partOf(d.GetBackup())
		part.Directories = append(part.Directories, d)
	}
	return parts
}

// DirectoryUsers returns the tasks on the target node that mount a directory of a transfer, and may have a container.
func DirectoryUsers(s *store.Snapshot, t *skepv1.VolumeTransfer) (list []*api.Task) {
	paths := Paths(t)
	if len(paths) == 0 {
		return nil
	}
	for task := range s.TasksByNode(t.GetToNodeId()) {
		if model.HoldsResources(task) && holds.Overlap(paths, volumes.Places(task)) {
			list = append(list, task)
		}
	}
	return list
}

// checkDirectoriesIdle returns an error while another restore is to write to a directory of a transfer.
func checkDirectoriesIdle(s *store.Snapshot, t *skepv1.VolumeTransfer) error {
	for _, other := range List(s.Whole()) {
		if !Ended(other) && other.GetToNodeId() == t.GetToNodeId() && holds.Overlap(Paths(other), Paths(t)) {
			return model.Errorf(model.Precondition, "another restore is writing to %s on node %s: wait for it",
				strings.Join(Paths(t), ", "), t.GetTo())
		}
	}
	return nil
}

// holdPlaces stops the tasks that mount what a transfer overwrites, and keeps new ones away. Once it writes, its hold
// takes the place of those that earlier restores have left.
func holdPlaces(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer) error {
	h := &skepv1.RestoreHold{
		Owner: Owner(t), Id: t.GetId(), Text: volumespec.TransferHold + Title(t), NodeId: t.GetToNodeId(), Places: Overwritten(t),
		Partial: t.GetStep() == skepv1.VolumeTransfer_INSTALLING,
	}
	if len(h.GetPlaces()) == 0 {
		return nil
	}
	if h.GetPartial() {
		if err := holds.Release(tx, random, h.GetNodeId(), h.GetPlaces()); err != nil {
			return err
		}
	}
	if err := holds.Put(tx, random, h); err != nil {
		return err
	}
	return volumes.StopUsers(tx, h.GetNodeId(), h.GetPlaces())
}

// releasePlaces ends the holds on the data that a transfer has replaced.
func releasePlaces(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer) error {
	for _, dir := range Paths(t) {
		if err := hostdirs.NoteRestored(tx, random, dir, t.GetSlots(), tx.Snapshot().Node(t.GetToNodeId())); err != nil {
			return err
		}
	}
	if err := holds.Release(tx, random, t.GetToNodeId(), slices.Concat(Names(t), Paths(t))); err != nil {
		return err
	}
	return holds.Release(tx, random, t.GetFromNodeId(), Names(t))
}

// abandonPlaces ends the hold of a transfer that will not complete, unless it has begun to write.
func abandonPlaces(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer) error {
	h := holds.Get(tx.Snapshot(), Owner(t), t.GetId())
	if !h.GetPartial() {
		return holds.Remove(tx, Owner(t), t.GetId())
	}
	h.Text = fmt.Sprintf("%s%s, which is incomplete: %s", volumespec.TransferHold, Title(t), PartialAdvice(t))
	return holds.Put(tx, random, h)
}

// PartialAdvice says how to go on after a restore has failed while it wrote in place.
func PartialAdvice(t *skepv1.VolumeTransfer) string {
	name := volumes.SlotName(t.GetSlots()[0])
	if places := slices.Concat(Names(t), Paths(t)); len(places) == 1 || len(t.GetDirectories()) == 0 {
		name = places[0]
	}
	command := fmt.Sprintf("skep volume restore %s --backup %.8s --node %s", printable.Command(name), t.GetBackup().GetSnapshot(), t.GetTo())
	if t.GetGroup() != nil { // only that also ends the hold of the stack
		command = "skep volume restore " + t.GetGroup().GetStack()
	}
	if t.GetReplace() {
		command += " --replace"
	}
	return fmt.Sprintf("complete it with `%s`, or give the data up with `skep volume release %s`", command, Owner(t))
}

// GiveUpPartial ends the holds that failed restores have left on the data of a service. It returns their places.
func GiveUpPartial(tx *store.Tx, service string) (places []string, _ error) {
	s := tx.Snapshot()
	for _, h := range holds.List(s) {
		t := records().Get(s.Whole(), h.GetOwner()+"/"+h.GetId())
		isOwnPartial := h.GetPartial() && h.GetStack() == "" && strings.EqualFold(h.GetOwner(), service)
		if !isOwnPartial || t != nil && !Ended(t) {
			continue
		}
		if err := holds.Remove(tx, h.GetOwner(), h.GetId()); err != nil {
			return nil, err
		}
		places = append(places, h.GetPlaces()...)
	}
	return places, nil
}
