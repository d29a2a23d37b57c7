package restores_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/restores"
)

func TestAfterRemoval(t *testing.T) {
	type users = []*skepv1.CopyConsumer
	db, web, reader := &skepv1.CopyConsumer{Service: "db"}, &skepv1.CopyConsumer{Service: "web"}, &skepv1.CopyConsumer{Service: "db", ReadOnly: true}
	copies := []*skepv1.ListedCopy{
		{Hostname: "w1", Consumers: users{db}},
		{Volume: "data", Hostname: "w1", Consumers: users{db}},
		{Volume: "data", Hostname: "w2", Role: skepv1.ListedCopy_STANDBY},
		{Volume: "data", Hostname: "w3"},
		{Volume: "lost", Hostname: "w1", Consumers: users{db}, Lost: true},
		{Volume: "read", Hostname: "w1", Consumers: users{reader, web}},
		{Volume: "read", Hostname: "w2", Role: skepv1.ListedCopy_STANDBY},
		{Volume: "shared", Hostname: "w1", Consumers: users{db, web}},
		{Volume: "shared", Hostname: "w2", Role: skepv1.ListedCopy_STANDBY},
		{Volume: "data", Hostname: "w4", Role: skepv1.ListedCopy_STANDBY, KeptId: "k"},
		{Volume: "other", Hostname: "w3"},
	}
	statuses := []*skepv1.BackupStatus{
		{Slot: slotOf("db"), Target: "nas", Good: new(skepv1.BackupResult)},
		{Slot: &skepv1.Slot{Service: "db", Slot: 2}, Target: "nas"},
		{Slot: slotOf("web"), Target: "nas", Good: new(skepv1.BackupResult)},
	}
	want := []string{
		"the files in bind mounts stay on node w1",
		"volume data stays on node w1",
		"the standby copy of volume data on node w2 is deleted, unless node w1 is down or has lost the data",
		"an unused copy of volume data stays on node w3",
		"volume shared stays on node w1",
		"an unused copy of volume data stays on node w4",
		"the backups of db.1 stay on target nas",
	}
	if diff := cmp.Diff(want, restores.AfterRemoval([]string{"db"}, copies, statuses)); diff != "" {
		t.Error(diff)
	}
}
