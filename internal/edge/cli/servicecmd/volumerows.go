package servicecmd

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// volumeRows returns the rows of `skep volume ls`, by volume.
func volumeRows(o *skepv1.VolumeOverview) (rows [][]string) {
	type place struct{ nodeID, volume string }
	onNodes, listed := map[place]*skepv1.NodeVolume{}, map[place]bool{}
	for _, v := range o.GetVolumes() {
		onNodes[place{v.GetNodeId(), v.GetName()}] = v
	}
	lookup := slotLookup(o)
	for _, c := range o.GetCopies() {
		if c.GetRole() == skepv1.ListedCopy_STANDBY { // its node does not list it
			rows = append(rows, copyRow(c, nil, nil, nil))
			continue
		}
		at, p, status := place{c.GetNodeId(), c.GetVolume()}, backups.PlaceOf(c, o.GetPlaces()), backups.OfCopy(c, lookup)
		if p.GetSlot() != nil {
			status = backups.StatusOf(p, statusLookup(o))
		}
		rows, listed[at] = append(rows, copyRow(c, onNodes[at], p, status)), true
	}
	for _, t := range o.GetTransfers() {
		for _, v := range t.GetVolumes() {
			if t.GetRetained() {
				state := "old copy, replaced " + cmdutil.Ago(t.GetEndedAt().AsTime())
				rows = append(rows, []string{v.GetName(), t.GetFrom(), state, "-", "-", "-", "-"})
			}
		}
	}
	for _, v := range o.GetVolumes() {
		if listed[place{v.GetNodeId(), v.GetName()}] {
			continue
		}
		state := "not recorded"
		if v.GetDriver() != "local" {
			state = "driver " + v.GetDriver()
		}
		usedBy := cmdutil.OrDash(phrase.Few(slices.Concat(v.GetTasks(), v.GetContainers())))
		rows = append(rows, []string{v.GetName(), v.GetHostname(), state, cmdutil.ByteSize(v.GetBytes()), usedBy, "-", "-"})
	}
	slices.SortStableFunc(rows, func(a, b []string) int { return cmp.Compare(a[0], b[0]) })
	return append(rows, directoryRows(o)...)
}

// slotLookup returns a function that finds the record and the backup status of a slot.
func slotLookup(o *skepv1.VolumeOverview) func(volumes.Slot) (*skepv1.SlotVolumes, *skepv1.BackupStatus) {
	records, statuses := map[string]*skepv1.SlotVolumes{}, map[string]*skepv1.BackupStatus{}
	for _, r := range o.GetSlots() {
		records[volumes.SlotName(r)] = r
	}
	for _, b := range o.GetBackups() {
		if !b.GetAll() {
			statuses[volumes.SlotName(b.GetSlot())] = b
		}
	}
	return func(slot volumes.Slot) (*skepv1.SlotVolumes, *skepv1.BackupStatus) {
		return records[volumes.SlotName(slot)], statuses[volumes.SlotName(slot)]
	}
}

// copyRow describes a recorded copy. found is nil if its node has not listed it, p if no service mounts it, and
// status if it has no backups.
func copyRow(c *skepv1.ListedCopy, found *skepv1.NodeVolume, p *skepv1.Place, status *skepv1.BackupStatus) []string {
	size := "-"
	if found != nil {
		size = cmdutil.ByteSize(found.GetBytes())
	} else if c.KeptBytes != nil {
		size = cmdutil.ByteSize(int64(c.GetKeptBytes()))
	}
	backup, test := backupCells(p, status)
	users := volumes.ConsumerNames(c)
	for _, name := range slices.Concat(found.GetTasks(), found.GetContainers()) { // such as those of global services
		if !slices.ContainsFunc(c.GetConsumers(), func(u *skepv1.CopyConsumer) bool { return volumes.SlotName(u) == name }) {
			users = append(users, name)
		}
	}
	name := cmp.Or(c.GetVolume(), "(bind mounts)")
	return []string{name, c.GetHostname(), copyState(c), size, cmdutil.OrDash(phrase.Few(users)), backup, test}
}

// copyState says which role a copy has, and what keeps tasks from using it.
func copyState(c *skepv1.ListedCopy) string {
	words := []string{strings.ToLower(c.GetRole().String())}
	switch {
	case c.GetKeptId() != "":
		words = append(words, "kept", "copied "+cmdutil.Ago(c.GetCopiedAt().AsTime()))
	case c.GetRole() == skepv1.ListedCopy_STANDBY:
		words = append(words, "copied "+cmdutil.Ago(c.GetCopiedAt().AsTime()))
	case c.GetShared() && c.GetRole() == skepv1.ListedCopy_HOME:
		words = append(words, "shared")
	case slices.ContainsFunc(c.GetConsumers(), (*skepv1.CopyConsumer).GetProtected):
		words = append(words, "protected")
	}
	switch {
	case c.GetLost():
		words = append(words, "deleted or replaced")
	case c.GetNodeRemoved():
		words = append(words, "node removed")
	case c.GetNodeDown():
		words = append(words, "node down")
	case c.GetLeftAt() != nil && c.GetRole() == skepv1.ListedCopy_UNUSED:
		words = append(words, "left behind "+cmdutil.Ago(c.GetLeftAt().AsTime()))
	}
	return strings.Join(words, ", ")
}
