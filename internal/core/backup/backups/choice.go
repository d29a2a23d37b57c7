package backups

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// This file chooses the backup that a user means.

// IsDump reports whether a backup holds the output of a command instead of volumes.
func IsDump(b *skepv1.VolumeBackup) bool { return Mode(b.GetMode()) == Dump }

// Annotate marks the backups that another swarm has made, and those that a status, which may be nil, records.
func Annotate(list []*skepv1.VolumeBackup, owner Owner, status *skepv1.BackupStatus) {
	for _, b := range list {
		id, test := b.GetSnapshot(), status.GetLastTest()
		b.Tested = id == status.GetGoodTest().GetSnapshot() && (test.GetError() == "" || id != test.GetSnapshot())
		b.TestFailed = id == test.GetSnapshot() && test.GetError() != "" && !test.GetSkipped()
		b.Recorded = id == status.GetGood().GetSnapshot()
		b.Foreign = b.GetSwarm() != "" && !owner.Owns(b.GetSwarm(), b.GetTime().AsTime())
		b.EarlierGeneration = b.GetForeign() && owner.hasReplaced(b.GetSwarm(), b.GetTime().AsTime())
	}
}

// Select returns the backup that a user means. The list is annotated, and in the order in which the backups were made.
// Unless the user has named a backup, it passes over those of an earlier generation, and refuses to guess.
func Select(list []*skepv1.VolumeBackup, selector *skepv1.BackupSelector, clock time.Time) (*skepv1.VolumeBackup, error) {
	name, id := selector.GetName(), strings.ToLower(selector.GetSnapshot())
	if id == "" && len(list) > 0 {
		list = slices.DeleteFunc(slices.Clone(list), (*skepv1.VolumeBackup).GetEarlierGeneration)
		if len(list) == 0 {
			return nil, model.Errorf(model.Precondition, "only an earlier generation of the swarm has backed up %s: choose a backup with "+
				"--backup; `skep volume backups %[1]s` lists them", name)
		}
	}
	matching := slices.DeleteFunc(slices.Clone(list), func(b *skepv1.VolumeBackup) bool {
		return !strings.HasPrefix(b.GetSnapshot(), id) || selector.GetAt() != nil && b.GetTime().AsTime().After(selector.GetAt().AsTime())
	})
	switch {
	case len(list) == 0:
		return nil, model.Errorf(model.NotFound, "%s has no backups on the target. Those of a renamed service are under its former name", name)
	case len(matching) == 0 && id != "":
		return nil, model.Errorf(model.NotFound, "%s has no backup %.64q: `skep volume backups %[1]s` lists them", name, id)
	case len(matching) == 0:
		return nil, model.Errorf(model.NotFound, "%s has no backup that old: its oldest is from %s", name,
			list[0].GetTime().AsTime().Format(time.RFC3339))
	case len(matching) > 1 && id != "":
		return nil, model.Errorf(model.Invalid, "%d backups of %s have IDs that begin with %s: give more of it", len(matching), name, id)
	}
	why := doubt(matching, clock)
	for _, s := range Shrunk(list) {
		isOfAnother := s.Place != "" && s.Place != name && Contains(list[len(list)-1], name)
		if selector.GetAt() == nil && !isOfAnother {
			why = cmp.Or(why, fmt.Sprintf("is less than a tenth of backup %.8s%s, and may lack the data", s.Earlier.GetSnapshot(), s.in()))
		}
	}
	if why != "" && id == "" {
		return nil, model.Errorf(model.Precondition, "the newest backup of %s %s: choose one with --backup; "+
			"`skep volume backups %[1]s` lists them", name, why)
	}
	return matching[len(matching)-1], nil
}

// doubt returns why the last backup of a list may not be the one that a user wants, or "".
func doubt(list []*skepv1.VolumeBackup, clock time.Time) string {
	newest := list[len(list)-1]
	if newest.GetTime().AsTime().Sub(clock) > maxAhead {
		return "is dated in the future, " + newest.GetTime().AsTime().Format(time.RFC3339)
	}
	for _, b := range slices.Backward(list) {
		own := b.GetRecorded() || b.GetSwarm() != "" && !b.GetForeign()
		switch {
		case newest.GetForeign() && own:
			return fmt.Sprintf("was made by another swarm, and the last one of this swarm is %.8s", b.GetSnapshot())
		case newest.GetForeign() && b.GetForeign() && b.GetSwarm() != newest.GetSwarm() && !Follows(newest.GetSwarm(), b.GetSwarm()):
			return fmt.Sprintf("and backup %.8s were made by two different swarms", b.GetSnapshot())
		case b.GetRecorded() && b != newest && newest.GetSwarm() == "":
			return fmt.Sprintf("does not say which swarm has made it, and the last one that this swarm has recorded is %.8s", b.GetSnapshot())
		}
	}
	return ""
}
