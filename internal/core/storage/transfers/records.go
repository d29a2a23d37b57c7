package transfers

import (
	"cmp"
	"io"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

func records() store.Collection[*skepv1.VolumeTransfer] {
	return store.Collection[*skepv1.VolumeTransfer]{Kind: model.TransferKind, Description: "a move or restore of volumes"}
}

// Owner returns the name of the service that decides who may see a transfer.
func Owner(t *skepv1.VolumeTransfer) string {
	if len(t.GetSlots()) > 0 {
		return t.GetSlots()[0].GetService()
	}
	return cmp.Or(t.GetForService(), t.GetBackup().GetSlot().GetService())
}

func key(t *skepv1.VolumeTransfer) string { return Owner(t) + "/" + t.GetId() }

// List returns all transfers, oldest first. The caller owns them.
func List(s *store.Snapshot) []*skepv1.VolumeTransfer {
	list := records().List(s, "")
	slices.SortStableFunc(list, func(a, b *skepv1.VolumeTransfer) int {
		return a.GetStartedAt().AsTime().Compare(b.GetStartedAt().AsTime())
	})
	return list
}

// Reload returns the stored version of a transfer, nil if there is none.
func Reload(s *store.Snapshot, t *skepv1.VolumeTransfer) *skepv1.VolumeTransfer {
	return records().Get(s, key(t))
}

// Concerns reports whether an event is the change of a transfer.
func Concerns(e model.Event) bool { return records().Concerns(e) }

// Put stores a transfer.
func Put(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer) error {
	return records().Put(tx, random, key(t), t)
}

// Remove deletes a transfer, if it is stored.
func Remove(tx *store.Tx, t *skepv1.VolumeTransfer) error {
	if r := records().Resource(tx.Snapshot().Whole(), key(t)); r != nil {
		return tx.Remove(model.Resources, r.GetId())
	}
	return nil
}

// Ended reports whether a transfer has let go of its slots.
func Ended(t *skepv1.VolumeTransfer) bool {
	return t.GetStep() == skepv1.VolumeTransfer_DONE || t.GetStep() == skepv1.VolumeTransfer_FAILED
}

// Proceeding reports whether a transfer is on its way to the switch.
func Proceeding(t *skepv1.VolumeTransfer) bool {
	return t != nil && t.GetStep() < skepv1.VolumeTransfer_DONE
}

// Relocates reports whether a transfer takes all volumes of its slots to another node, with data from the old copy.
func Relocates(t *skepv1.VolumeTransfer) bool {
	return t.GetKind() == skepv1.VolumeTransfer_MOVE || IsFailover(t)
}

// HasSource reports whether a node has an old copy to lock and retire.
func HasSource(t *skepv1.VolumeTransfer) bool { return t.GetFromNodeId() != "" && !t.GetFromLost() }

// Involves reports whether a transfer has a slot.
func Involves(t *skepv1.VolumeTransfer, slot volumes.Slot) bool {
	return slices.ContainsFunc(t.GetSlots(), func(o *skepv1.Slot) bool {
		return strings.EqualFold(o.GetService(), slot.GetService()) && o.GetSlot() == slot.GetSlot()
	})
}

// Last returns the transfer of a slot that has not ended, or else its newest; nil if it has none.
func Last(list []*skepv1.VolumeTransfer, slot volumes.Slot) *skepv1.VolumeTransfer {
	var last *skepv1.VolumeTransfer
	for _, t := range list {
		if Involves(t, slot) && (last == nil || Ended(last)) {
			last = t
		}
	}
	return last
}

// Active returns the transfer of a slot that has not ended, nil if there is none.
func Active(s *store.Snapshot, slot volumes.Slot) *skepv1.VolumeTransfer {
	if t := Last(List(s.Whole()), slot); t != nil && !Ended(t) {
		return t
	}
	return nil
}

// Names returns the names of a transfer's volumes.
func Names(t *skepv1.VolumeTransfer) []string {
	var names []string
	for _, v := range t.GetVolumes() {
		names = append(names, v.GetName())
	}
	return names
}

// Title describes a transfer, as in "move of volume data to node w2".
func Title(t *skepv1.VolumeTransfer) string {
	what, where := "volume "+strings.Join(Names(t), ", "), " on node "
	switch paths := strings.Join(Paths(t), ", "); {
	case len(t.GetVolumes()) > 0 && paths != "":
		what += " and " + paths
	case paths != "":
		what = paths
	case len(t.GetVolumes()) == 0 && len(t.GetSlots()) > 0:
		what = "the data of " + volumes.SlotName(t.GetSlots()[0])
	}
	if Relocates(t) {
		where = " to node "
	}
	if t.GetTo() == "" {
		where = ""
	}
	return strings.ToLower(t.GetKind().String()) + " of " + what + where + t.GetTo()
}

// State describes the step of a transfer.
func State(t *skepv1.VolumeTransfer) string {
	switch t.GetStep() {
	case skepv1.VolumeTransfer_COPYING:
		return cmp.Or(t.GetProgress(), "preparing the new copy")
	case skepv1.VolumeTransfer_STOPPING:
		return cmp.Or(t.GetProgress(), "stopping the tasks and completing the copy")
	case skepv1.VolumeTransfer_INSTALLING:
		return cmp.Or(t.GetProgress(), "switching to the new copy")
	case skepv1.VolumeTransfer_UNDOING:
		return "waiting for node " + t.GetFrom() + " to unlock the old copy after a failure: " + t.GetError()
	case skepv1.VolumeTransfer_FAILED:
		if t.GetCanceled() {
			return t.GetError()
		}
		return "failed: " + t.GetError()
	default:
		return "done"
	}
}

// Paths returns the paths of a transfer's directories.
func Paths(t *skepv1.VolumeTransfer) (paths []string) {
	for _, d := range t.GetDirectories() {
		paths = append(paths, d.GetPath())
	}
	return paths
}

// Tagged returns the newest transfer with a tag, or nil.
func Tagged(s *store.Snapshot, tag string) (last *skepv1.VolumeTransfer) {
	for _, t := range List(s.Whole()) {
		if tag != "" && t.GetTag() == tag {
			last = t
		}
	}
	return last
}
