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

// ifLost says how a slot can start without its node and lose the least data. It advises a restore only if a backup is
// known. The backups of volume, which may be "", may be those of another service.
func ifLost(s *store.Snapshot, record *skepv1.SlotVolumes, volume string) string {
	owner := record
	if record.GetCurrent() == nil { // it has not started on the volume yet
		if resolved, err := volumes.Resolve(s, volume); err == nil {
			owner = resolved
		}
	}
	known := backups.LastKnown(s, owner)
	failover, copiedAt := failoverAdvice(s, owner)
	if failover != "" && !known.GetGood().GetStartedAt().AsTime().After(copiedAt) {
		return "If it is lost, " + failover
	}
	release := "start without the data with `skep volume release " + volumes.SlotName(record) + "`"
	if !volumes.MayRelease(s, record) {
		release = "stop the tasks that still run, and run `skep volume release " + volumes.SlotName(record) + "` to start without the data"
	}
	steps, madeAt := []string{release}, time.Time{}
	if known != nil {
		steps[0], madeAt = backups.RestoreAdvice(s, record, known), known.GetGood().GetStartedAt().AsTime()
	}
	if revert, usedAt := revertAdvice(s, record); revert != "" {
		if known != nil {
			steps[0] += ", which is from " + madeAt.Format(time.RFC3339)
		}
		if steps = append(steps, revert); usedAt.After(madeAt) {
			slices.Reverse(steps)
		}
	}
	if failover != "" {
		steps = append(steps, failover)
	}
	advice := "If it is lost for good, " + strings.Join(steps, ", or ")
	if known == nil {
		advice += ". " + noBackupKnown(s, owner)
	}
	return advice
}

// noBackupKnown says that the state has no backup of a slot. The target may still have one that is newer than a restored
// state, or that another swarm has made.
func noBackupKnown(s *store.Snapshot, record *skepv1.SlotVolumes) string {
	const text = "No backup of the data is known"
	service := volumes.Service(s, record)
	if _, err := backups.TargetOf(s, service, backups.Status(s, record)); err != nil {
		return text
	}
	return fmt.Sprintf("%s; on a new or restored swarm, first look for one to restore with `skep volume backups %s`",
		text, volumes.SlotName(record))
}

// revertAdvice offers the old copy of a slot's last transfer, and says when that was replaced. It is "" if there is none
// on a reachable node.
func revertAdvice(s *store.Snapshot, record *skepv1.SlotVolumes) (string, time.Time) {
	t := transfers.Revertible(s, record)
	if t == nil || transfers.CheckNode(s.Node(t.GetFromNodeId())) != nil {
		return "", time.Time{}
	}
	at := t.GetEndedAt().AsTime()
	return fmt.Sprintf("return to the copy that node %s used until %s with `skep volume revert %s`",
		t.GetFrom(), at.Format(time.RFC3339), volumes.SlotName(record)), at
}
