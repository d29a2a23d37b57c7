package store

import (
	"crypto/rand"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

func TestSetting(t *testing.T) {
	tx := Begin(Empty(), 1, time.Unix(1, 0))
	setting := Setting[*wrapperspb.StringValue]{Kind: "x.setting"}
	// Users can create resources of their own kinds under any name.
	if err := tx.DefineKind(rand.Reader, "x.other", ""); err != nil {
		t.Fatal(err)
	}
	if err := tx.Create(&api.Resource{Id: "1", Annotations: &api.Annotations{Name: setting.Kind}, Kind: "x.other"}); err != nil {
		t.Fatal(err)
	}
	if got, err := setting.Read(tx.Snapshot()); got != nil || err != nil {
		t.Errorf("a resource of another kind is read as %v, %v", got, err)
	}
	for _, want := range []string{"first", "second"} {
		if err := setting.Put(tx, rand.Reader, wrapperspb.String(want)); err != nil {
			t.Fatal(err)
		}
		if got := setting.Get(tx.Snapshot()).GetValue(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	wrongType := Setting[*wrapperspb.BoolValue]{Kind: setting.Kind}
	if got, err := wrongType.Read(tx.Snapshot()); got != nil || model.KindOf(err) != model.Internal {
		t.Errorf("a payload of another type is read as %v, %v", got, err)
	}
}

func TestCollection(t *testing.T) {
	tx := Begin(Empty(), 1, time.Unix(1, 0))
	records := Collection[*wrapperspb.StringValue]{Kind: "x.record"}
	for _, pair := range [][2]string{{"web/2", "old"}, {"WEB/2", "b"}, {"web/1", "a"}, {"webshop/1", "c"}} {
		if err := records.Put(tx, rand.Reader, pair[0], wrapperspb.String(pair[1])); err != nil {
			t.Fatal(err)
		}
	}
	if err := tx.Create(&api.Resource{Id: "1", Annotations: &api.Annotations{Name: "x.record/web/3"}, Kind: records.Kind}); err != nil {
		t.Fatal(err)
	}
	s := tx.Snapshot()
	for parent, want := range map[string][]string{"": {"a", "b", "c"}, "web": {"a", "b"}, "db": nil} {
		var got []string
		for _, value := range records.List(s, parent) {
			got = append(got, value.GetValue())
		}
		if !slices.Equal(got, want) {
			t.Errorf("below %q: got %q, want %q", parent, got, want)
		}
	}
	if got := records.Get(s, "web/3"); got != nil {
		t.Errorf("a resource without a payload is read as %v", got)
	}
	if !records.Concerns(model.Event{Old: records.Resource(s, "web/1")}) || records.Concerns(model.Event{New: new(api.Service)}) {
		t.Error("Concerns does not distinguish records from other objects")
	}
}
