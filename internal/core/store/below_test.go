package store

import (
	"crypto/rand"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
)

// TestBelow: the resources of one kind are found by their names, and no others.
func TestBelow(t *testing.T) {
	tx := Begin(Empty(), 1, time.Unix(1, 0))
	if err := tx.DefineKind(rand.Reader, "x.user", ""); err != nil {
		t.Fatal(err)
	}
	for id, name := range map[string]string{"1": "a", "2": "x.user/Bob", "3": "x.user/ann", "4": "x.user", "5": "x.users/eve", "6": "y"} {
		if err := tx.Create(&api.Resource{Id: id, Annotations: &api.Annotations{Name: name}, Kind: "x.user"}); err != nil {
			t.Fatal(err)
		}
	}
	got := ""
	for r := range tx.Snapshot().Below("X.user") {
		got += r.GetId()
	}
	if got != "32" {
		t.Errorf("found %q", got)
	}
}
