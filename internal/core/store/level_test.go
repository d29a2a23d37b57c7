package store

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
)

// unknownField is a field that no version has yet.
func unknownField() []byte {
	return protowire.AppendString(protowire.AppendTag(nil, 1000, protowire.BytesType), "new")
}

func raise(to feature.Level, since string) func(*Tx) error {
	return func(tx *Tx) error { return tx.RaiseLevel(strings.NewReader(strings.Repeat("x", 100)), to, since) }
}

func TestLevelRises(t *testing.T) {
	s := Empty()
	if s.Level() != feature.LevelBase {
		t.Errorf("an empty state has level %d", s.Level())
	}
	for _, to := range []feature.Level{2, 2, 5, 3} {
		s = commit(t, s, raise(to, "9.0.0"))
	}
	if s.Level() != 5 {
		t.Errorf("after 5 and 3 it has level %d", s.Level())
	}
	if again := Decode(Encode(s), s.Index()); again.Level() != 5 {
		t.Errorf("after a snapshot it has level %d", again.Level())
	}
}

// Only what a manager cannot apply as newer ones do stops it.
func TestCheckEntry(t *testing.T) {
	newer := service("s", "web")
	newer.ProtoReflect().SetUnknown(unknownField())
	newer.Spec.ProtoReflect().SetUnknown(unknownField())
	create := func(o model.Object) *api.StoreAction {
		return storeAction(api.StoreActionKind_STORE_ACTION_CREATE, o)
	}
	target := &api.StoreAction{Action: api.StoreActionKind_STORE_ACTION_CREATE}
	target.ProtoReflect().SetUnknown(unknownField())
	tx := Begin(Empty(), 1, now())
	if err := raise(7, "9.1.0")(tx); err != nil {
		t.Fatal(err)
	}
	entry := &api.InternalRaftRequest{Action: []*api.StoreAction{create(service("s", "web"))}}
	entry.ProtoReflect().SetUnknown(unknownField())
	for name, c := range map[string]struct {
		entry *api.InternalRaftRequest
		since string
		old   bool
	}{
		"a known record":             {entry: &api.InternalRaftRequest{Action: []*api.StoreAction{create(service("s", "web"))}}},
		"unknown fields of a record": {entry: &api.InternalRaftRequest{Action: []*api.StoreAction{create(newer)}}},
		"an action that all refuse":  {entry: &api.InternalRaftRequest{Action: []*api.StoreAction{{}}}},
		"an unknown table":           {old: true, entry: &api.InternalRaftRequest{Action: []*api.StoreAction{target}}},
		"an unknown kind of action": {
			old: true, entry: &api.InternalRaftRequest{Action: []*api.StoreAction{storeAction(4, service("s", "web"))}},
		},
		"an unknown part beside actions":   {old: true, entry: entry},
		"a newer level":                    {old: true, since: "9.1.0", entry: &api.InternalRaftRequest{Action: tx.Actions()}},
		"a level that is known, with room": {entry: &api.InternalRaftRequest{Action: levelActions(t, 2)}},
	} {
		data, err := proto.Marshal(c.entry)
		if err != nil {
			t.Fatal(err)
		}
		read := new(api.InternalRaftRequest)
		if err := proto.Unmarshal(data, read); err != nil {
			t.Fatal(err)
		}
		err = CheckEntry(read, 2)
		old, isOld := errors.AsType[*feature.TooOldError](err)
		if isOld != c.old || isOld && old.Since != c.since || !isOld && err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func levelActions(t *testing.T, to feature.Level) []*api.StoreAction {
	t.Helper()
	tx := Begin(Empty(), 1, now())
	if err := raise(to, "9.0.0")(tx); err != nil {
		t.Fatal(err)
	}
	return tx.Actions()
}

func TestCheckState(t *testing.T) {
	whole := func() *api.Snapshot {
		return &api.Snapshot{Membership: new(api.ClusterSnapshot), Store: Encode(commit(t, Empty(), raise(3, "9.1.0")))}
	}
	if err := CheckState(whole(), 3); err != nil {
		t.Errorf("a known state: %v", err)
	}
	if err := CheckState(new(api.Snapshot), 1); err != nil {
		t.Errorf("an empty one: %v", err)
	}
	for name, change := range map[string]func(*api.Snapshot){
		"format": func(s *api.Snapshot) { s.Version = 1 },
		"whole":  func(s *api.Snapshot) { s.ProtoReflect().SetUnknown(unknownField()) },
		"table":  func(s *api.Snapshot) { s.Store.ProtoReflect().SetUnknown(unknownField()) },
		"member": func(s *api.Snapshot) { s.Membership.ProtoReflect().SetUnknown(unknownField()) },
	} {
		s := whole()
		change(s)
		if _, old := errors.AsType[*feature.TooOldError](CheckState(s, 3)); !old {
			t.Errorf("a new %s is not noticed", name)
		}
	}
	if old, ok := errors.AsType[*feature.TooOldError](CheckState(whole(), 2)); !ok || old.Since != "9.1.0" {
		t.Errorf("a newer level: %v", old)
	}
}

// What a newer version added to records stays there when an older one stores them, edits them and
// takes a snapshot.
func TestUnknownFieldsAreKept(t *testing.T) {
	newer := service("s", "web")
	newer.ProtoReflect().SetUnknown(unknownField())
	newer.Spec.ProtoReflect().SetUnknown(unknownField())
	entry, err := proto.Marshal(&api.InternalRaftRequest{
		Action: []*api.StoreAction{storeAction(api.StoreActionKind_STORE_ACTION_CREATE, newer)},
	})
	if err != nil {
		t.Fatal(err)
	}
	read := new(api.InternalRaftRequest)
	if err := proto.Unmarshal(entry, read); err != nil {
		t.Fatal(err)
	}
	s, _, err := ApplyActions(Empty(), 1, read.GetAction())
	if err != nil {
		t.Fatal(err)
	}
	s = commit(t, s, func(tx *Tx) error {
		edited := model.Clone(tx.Snapshot().Service("s"))
		edited.Spec.Annotations.Labels = map[string]string{"a": "b"}
		return tx.Update(edited)
	})
	data, err := proto.Marshal(Encode(s))
	if err != nil {
		t.Fatal(err)
	}
	snapshot := new(api.StoreSnapshot)
	if err := proto.Unmarshal(data, snapshot); err != nil {
		t.Fatal(err)
	}
	kept := Decode(snapshot, s.Index()).Service("s")
	for _, m := range []proto.Message{kept, kept.GetSpec()} {
		if !slices.Equal(m.ProtoReflect().GetUnknown(), unknownField()) {
			t.Errorf("%s lost what it did not know", m.ProtoReflect().Descriptor().FullName())
		}
	}
}

// A manager of the same level must know every field that another can store.
func TestStoredFieldsAreListed(t *testing.T) {
	const file = "testdata/fields.txt"
	var fields []string
	seen := make(map[protoreflect.FullName]bool)
	state := []proto.Message{
		new(api.InternalRaftRequest), new(api.Snapshot),
		new(skepv1.KeyRotation), new(skepv1.JoinToken), new(skepv1.UnlockPeers), // payloads of Skep's own resources
	}
	for _, m := range state {
		stored(m.ProtoReflect().Descriptor(), seen, func(f protoreflect.FieldDescriptor) { fields = append(fields, string(f.FullName())) })
	}
	slices.Sort(fields)
	list, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	known := strings.Fields(string(list))
	for _, f := range fields {
		if !slices.Contains(known, f) {
			t.Errorf("%s is new: add it to %s, in a release with a new feature level", f, file)
		}
	}
	for _, f := range known {
		if !slices.Contains(fields, f) {
			t.Errorf("%s is no field of the state", f)
		}
	}
}

func stored(m protoreflect.MessageDescriptor, seen map[protoreflect.FullName]bool, see func(protoreflect.FieldDescriptor)) {
	if seen[m.FullName()] || strings.HasPrefix(string(m.FullName()), "google.") {
		return
	}
	seen[m.FullName()] = true
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		if !m.IsMapEntry() {
			see(f)
		}
		if below := f.Message(); below != nil {
			stored(below, seen, see)
		}
	}
}
