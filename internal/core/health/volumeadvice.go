package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backups"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/transfers"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// This file advises on the data of a slot whose node is lost.

// ifLost returns a sentence on how a slot can start without its node and lose the least data. The backups of volume,
// which may be "", may be those of another service.
func ifLost(s *store.Snapshot, record *skepv1.SlotVolumes, volume string) string {
	backedUp := func(slot volumes.Slot) bool {
		return backups.Labeled(volumes.Service(s, slot)) || backups.Status(s, slot).GetGood() != nil
	}
	owner := record
	if !backedUp(owner) {
		owner, _ = volumes.Resolve(s, volume) // nil after an error
	}
	steps, madeAt := []string{"start without the data with `skep volume release " + volumes.SlotName(record) + "`"}, time.Time{}
	if owner != nil && backedUp(owner) {
		steps[0] = backups.RestoreAdvice(s, owner)
		if good := backups.Status(s, owner).GetGood(); good != nil {
			madeAt = good.GetStartedAt().AsTime()
		}
	}
	if revert, usedAt := revertAdvice(s, record); revert != "" {
		if !madeAt.IsZero() {
			steps[0] += ", which is from " + madeAt.Format(time.RFC3339)
		}
		if steps = append(steps, revert); usedAt.After(madeAt) {
			slices.Reverse(steps)
		}
	}
	return "If it is lost for good, " + strings.Join(steps, ", or ")
}

// revertAdvice offers the old copy of a slot's last transfer, and says when that was replaced. It is "" if there is none.
func revertAdvice(s *store.Snapshot, record *skepv1.SlotVolumes) (string, time.Time) {
	t := transfers.Revertible(s, record)
	if t == nil {
		return "", time.Time{}
	}
	at := t.GetEndedAt().AsTime()
	return fmt.Sprintf("return to the copy that node %s used until %s with `skep volume revert %s`",
		t.GetFrom(), at.Format(time.RFC3339), volumes.SlotName(record)), at
}
