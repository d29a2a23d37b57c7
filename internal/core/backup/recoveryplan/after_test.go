package recoveryplan_test

import (
	"crypto/rand"
	"errors"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/backup/recoveryplan"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

func changed(t *testing.T, s *store.Snapshot, change func(*store.Tx) error) *store.Snapshot {
	t.Helper()
	tx := store.Begin(s, s.Index()+1, time.Now())
	if err := change(tx); err != nil {
		t.Fatal(err)
	}
	return tx.Commit(s.Index() + 1)
}

func newServer() *api.Node {
	return &api.Node{Id: "new", Spec: new(api.NodeSpec), Status: &api.NodeStatus{State: api.NodeStatus_READY}}
}

// TestLostNodesAreForgotten: `skep volume ls` listed the copies of the lost nodes for ever.
func TestLostNodesAreForgotten(t *testing.T) {
	place := &skepv1.RecoveryPlace{Name: "data", NodeId: "lost", Slots: []*skepv1.Slot{{Service: "db", Slot: 1}}}
	r := &skepv1.Recovery{StartedAt: timestamppb.Now(), LostNodes: []*skepv1.LostNode{{Id: "lost"}}, Places: []*skepv1.RecoveryPlace{place}}
	transfer := func(tx *store.Tx, volume, from, to string, slots ...*skepv1.Slot) error {
		return volumes.Switch(tx, rand.Reader, &skepv1.VolumeTransfer{
			Kind: skepv1.VolumeTransfer_RESTORE, Slots: slots, FromNodeId: from, FromLost: true, ToNodeId: to,
			Volumes: []*skepv1.TransferredVolume{{Name: volume, NewId: volume + to}},
		})
	}
	s := changed(t, store.Empty(), func(tx *store.Tx) error {
		return errors.Join(tx.Create(newServer()), transfer(tx, "data", "", "lost", place.GetSlots()...), transfer(tx, "other", "", "removed"),
			transfer(tx, "old", "", "lost", &skepv1.Slot{Service: "removed", Slot: 1}), transfer(tx, "unused", "", "lost"))
	})
	want := func(copies ...string) {
		t.Helper()
		s = changed(t, s, func(tx *store.Tx) error {
			return errors.Join(recoveries.Put(tx, rand.Reader, r), recoveryplan.Settle(tx, rand.Reader, "new"))
		})
		var got []string
		for _, c := range volumes.Copies(s, "") {
			got = append(got, c.GetVolume()+" on "+c.GetNodeId())
		}
		if !slices.Equal(got, copies) {
			t.Errorf("the copies are %q, want %q", got, copies)
		}
	}
	want("data on lost", "old on lost", "other on removed", "unused on lost")
	s = changed(t, s, func(tx *store.Tx) error { return transfer(tx, "data", "lost", "new", place.GetSlots()...) })
	place.Outcome = skepv1.RecoveryPlace_RESTORED
	want("data on new", "old on lost", "other on removed") // a service that returns must not start empty
}

// TestSkipOfNamesake: the advice for a failed restore names the volume, whose name its service may have too.
func TestSkipOfNamesake(t *testing.T) {
	for failure, wantSkipped := range map[string]bool{"": false, "the backup is damaged": true} {
		place := &skepv1.RecoveryPlace{Name: "db", NodeId: "lost", Backup: &skepv1.BackupLocator{Snapshot: "aa"}, Error: failure}
		s := changed(t, store.Empty(), func(tx *store.Tx) error {
			service := &api.Service{Id: "id", Spec: &api.ServiceSpec{Annotations: &api.Annotations{Name: "db"}}}
			return errors.Join(tx.Create(service), recoveries.Put(tx, rand.Reader, &skepv1.Recovery{Places: []*skepv1.RecoveryPlace{place}}))
		})
		if _, err := recoveryplan.Skip(store.Begin(s, s.Index()+1, time.Now()), rand.Reader, "db"); (err == nil) != wantSkipped {
			t.Errorf("with the failure %q: %v", failure, err)
		}
	}
}

// TestEarlierImages: a recovery left out the images of earlier releases. They must not take the tag of the current one.
func TestEarlierImages(t *testing.T) {
	spec := func(image string) *api.ServiceSpec {
		container := &api.TaskSpec_Container{Container: &api.ContainerSpec{Image: image}}
		return &api.ServiceSpec{Annotations: &api.Annotations{Name: "web"}, Task: &api.TaskSpec{Runtime: container}}
	}
	keep := func(tx *store.Tx, digest, node string) error {
		return imagecopies.Keep(tx, rand.Reader, digest, "web:latest", node)
	}
	s := changed(t, store.Empty(), func(tx *store.Tx) error {
		web := &api.Service{Id: "web", Spec: spec("web:latest@sha256:2"), PreviousSpec: spec("web:latest@sha256:1")}
		unpinned := spec("web:latest")
		unpinned.Annotations = &api.Annotations{Name: "unpinned"}
		return errors.Join(tx.Create(newServer()), tx.Create(web), tx.Create(&api.Service{Id: "unpinned", Spec: unpinned}),
			keep(tx, "sha256:0", "lost"), keep(tx, "sha256:1", "lost"), keep(tx, "sha256:2", "lost"))
	})
	current := &skepv1.RecoveryImage{Name: "web:latest", Digest: "sha256:2"}
	r := &skepv1.Recovery{Images: []*skepv1.RecoveryImage{current}}
	earlier := recoveryplan.EarlierImages(s, r)
	if len(earlier) != 1 || recoveryplan.NameFor(s, earlier[0]) != "web@sha256:1" || recoveryplan.NameFor(s, current) != "web:latest" {
		t.Errorf("the earlier images are %v, and the current one is %s", earlier, recoveryplan.NameFor(s, current))
	}
	s = changed(t, s, func(tx *store.Tx) error { return keep(tx, "sha256:1", "new") })
	if earlier := recoveryplan.EarlierImages(s, r); len(earlier) > 0 {
		t.Errorf("%v are loaded again", earlier)
	}
}
