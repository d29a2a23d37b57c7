package hostdirs

import (
	"crypto/rand"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/store"
)

// TestRestoredDirectoryIsNotLeftBehind checks that a restore ends the uses of its directory on a removed node, and no others.
func TestRestoredDirectoryIsNotLeftBehind(t *testing.T) {
	node := func(id string) *api.Node { return &api.Node{Id: id, Description: &api.NodeDescription{Hostname: id}} }
	use := func(path, node string) *skepv1.BindUse {
		return &skepv1.BindUse{Path: path, NodeId: node, Written: true}
	}
	tx := store.Begin(store.Empty(), 1, time.Unix(0, 0))
	err := errors.Join(
		tx.Create(node("new")), tx.Create(node("other")),
		Save(tx, rand.Reader, &skepv1.BindUses{Service: "web", Uses: []*skepv1.BindUse{
			use("/srv/media", "gone"), use("/srv/media/thumbs", "gone"), use("/srv/logs", "gone"), use("/srv/media", "other"),
			use("/srv/media", ""),
		}}),
		NoteRestored(tx, rand.Reader, "/srv/media", []*skepv1.Slot{{Service: "web", Slot: 1}}, node("new")),
	)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, u := range usesOf(tx.Snapshot(), "web").GetUses() {
		got = append(got, u.GetNodeId()+":"+u.GetPath())
	}
	if want := []string{"gone:/srv/logs", "other:/srv/media", ":/srv/media"}; !slices.Equal(got, want) {
		t.Errorf("the uses are %q, want %q", got, want)
	}
}
