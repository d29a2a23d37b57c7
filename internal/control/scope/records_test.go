package scope_test

import (
	"crypto/rand"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestFirstRecordOfAKind has a team's user write a kind of record that the swarm has never had.
func TestFirstRecordOfAKind(t *testing.T) {
	anna, _, state := fixture.Teams(t)
	put := func(service string) error {
		return txn.New(state).Update(anna, func(tx *store.Tx) error {
			return backups.Put(tx, rand.Reader, &skepv1.BackupStatus{Slot: &skepv1.Slot{Service: service, Slot: 1}})
		})
	}
	if err := put("blog_web"); model.KindOf(err) != model.Denied {
		t.Errorf("a record of another team: %v", err)
	}
	if err := put("shop_web"); err != nil {
		t.Error(err)
	}
}
