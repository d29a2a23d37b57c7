package restores

import (
	"fmt"
	"io"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file compares the backup of a volume with that from which the swarm's state was restored.

func restoredState() store.Setting[*skepv1.RestoredState] {
	return store.Setting[*skepv1.RestoredState]{Kind: model.RestoredStateKind, Description: "the last restore of the swarm's state"}
}

// RestoredState describes the last restore of the swarm's state, or is nil.
func RestoredState(s *store.Snapshot) *skepv1.RestoredState { return restoredState().Get(s) }

// MarkState records that the state of a transaction is being restored from a backup that was made at a time.
func MarkState(tx *store.Tx, random io.Reader, savedAt time.Time) error {
	// A restored swarm backs itself up at once, and that backup knows no more than the one before it.
	if earlier := RestoredState(tx.Snapshot()); earlier != nil && savedAt.Sub(earlier.GetRestoredAt().AsTime()) < time.Hour {
		savedAt = earlier.GetSavedAt().AsTime()
	}
	return restoredState().Put(tx, random, &skepv1.RestoredState{SavedAt: timestamppb.New(savedAt), RestoredAt: timestamppb.New(tx.Now())})
}

// NewerThanState warns of a backup from the time that a restored state, which may be nil, does not know. It returns "" for
// other backups.
func NewerThanState(state *skepv1.RestoredState, b *skepv1.VolumeBackup) string {
	madeAt, savedAt := b.GetTime().AsTime(), state.GetSavedAt().AsTime()
	if !madeAt.After(savedAt) || !madeAt.Before(state.GetRestoredAt().AsTime()) {
		return ""
	}
	return fmt.Sprintf("backup %.8s is from %s, and newer than the swarm's restored state, which is from %s. Secrets and variables that "+
		"changed in between have their earlier values: set those that the data expects with `skep secret rotate` and `skep env set`",
		b.GetSnapshot(), madeAt.Format(time.RFC3339), savedAt.Format(time.RFC3339))
}
