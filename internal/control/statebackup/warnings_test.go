package statebackup_test

import (
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/statebackup"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/store"
)

// TestRestoreNamesUsers: a user who was removed after the backup has access again.
func TestRestoreNamesUsers(t *testing.T) {
	tx := store.Begin(store.Empty(), 1, time.Now())
	if err := users.Put(tx, rand.Reader, &skepv1.User{Name: "alice"}); err != nil {
		t.Fatal(err)
	}
	got := statebackup.Warnings(nil, &api.Snapshot{Store: store.Encode(tx.Commit(1))})
	if len(got) != 1 || !strings.Contains(got[0], "alice") || !strings.Contains(got[0], "skep user ca --rotate") {
		t.Errorf("the warnings are %q", got)
	}
}
