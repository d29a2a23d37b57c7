package transfers_test

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/store"
)

// replaceData completes a transfer of the volume of db.1, which is a revert if it has no node.
func (w *world) replaceData(kind skepv1.VolumeTransfer_Kind, node string) *skepv1.VolumeTransfer {
	w.t.Helper()
	slot := &skepv1.Slot{Service: "db", Slot: 1}
	t, err := transfers.NewRevert(w.s, slot)
	if node != "" {
		t, err = transfers.New(w.s, kind, slot)
		t.ToNodeId, t.To, t.Volumes = node, node, []*skepv1.TransferredVolume{{Name: "data"}}
	}
	if err != nil {
		w.t.Fatal(err)
	}
	t.Id = fmt.Sprint("t", w.s.Index())
	t.Volumes[0].OldId, t.Volumes[0].NewId = "before-"+t.GetId(), "after-"+t.GetId()
	w.write(func(tx *store.Tx) error { return transfers.Begin(tx, rand.Reader, t) })
	w.advance(t, int(skepv1.VolumeTransfer_DONE-skepv1.VolumeTransfer_COPYING))
	t = transfers.Reload(w.s, t)
	t.Cleanup = false
	w.write(func(tx *store.Tx) error { return transfers.Put(tx, rand.Reader, t) })
	return t
}

// TestRevertsReachEveryCopy: after two restores, reverts only swapped the two restored copies.
func TestRevertsReachEveryCopy(t *testing.T) {
	// The first copy is 0, and each restore and move makes the next. want are those to which the reverts lead.
	//nolint:dupword // steps repeat
	for steps, want := range map[string]string{
		"restore:n1 revert revert revert":                                     "0 1 0",
		"restore:n1 restore:n1 revert revert revert revert revert":            "1 0 2 1 0",
		"restore:n1 restore:n1 revert restore:n1 revert revert revert revert": "1 1 0 2 3",
		"restore:n2 restore:n3 revert revert revert":                          "1 0 2",
		"move:n2 move:n3 revert revert revert":                                "1 2 1",
		"restore:n2 restore:n3 revert down:n1 revert":                         "1 2",
		"restore:n2 restore:n3 revert remove:n2 revert":                       "1 2",
	} {
		w := newWorld(t)
		w.service("db", 1, "data")
		inUse, made, replaced := 0, 0, map[string]int{}
		var got []string
		for step := range strings.FieldsSeq(steps) {
			switch verb, node, _ := strings.Cut(step, ":"); verb {
			case "down":
				w.editNode(node, func(n *api.Node) { n.Status.State = api.NodeStatus_DOWN })
			case "remove":
				w.write(func(tx *store.Tx) error { return tx.Remove(model.Nodes, node) })
			case "revert":
				revert := w.replaceData(skepv1.VolumeTransfer_REVERT, "")
				replaced[revert.GetId()], inUse = inUse, replaced[revert.GetReverts()]
				got = append(got, fmt.Sprint(inUse))
			default:
				kind := skepv1.VolumeTransfer_Kind(skepv1.VolumeTransfer_Kind_value[strings.ToUpper(verb)])
				made++
				replaced[w.replaceData(kind, node).GetId()], inUse = inUse, made
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: the reverts lead to %s, want %s", steps, got, want)
		}
	}
}
