package backups

import (
	"fmt"
	"maps"
	"slices"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/api/skepv1"
)

// This file guards against the loss of data that nobody notices until its good backups have expired.

const (
	// shrinkFactor is by how much data must have shrunk to suggest that it was lost.
	shrinkFactor = 10
	// minGuarded is the size in bytes from which a volume or a directory is guarded. Smaller ones come and go.
	minGuarded = 1_000_000
)

// Shrink is data that is much smaller in the newest backup than in an earlier one.
type Shrink struct {
	// Place is a volume or a directory. It is "" for the whole backup, which counts for dumps and for backups without sizes.
	Place   string
	Earlier *skepv1.VolumeBackup
	// Before and Now are the sizes.
	Before, Now uint64
}

// shrinks compares the newest backup with an earlier one. Dumps are compared only with dumps.
func shrinks(earlier, newest *skepv1.VolumeBackup) (list []Shrink) {
	if len(earlier.GetSizes()) == 0 || len(newest.GetSizes()) == 0 {
		if IsDump(earlier) == IsDump(newest) && earlier.GetBytes()/shrinkFactor > newest.GetBytes() {
			return []Shrink{{"", earlier, earlier.GetBytes(), newest.GetBytes()}}
		}
		return nil
	}
	for _, place := range slices.Sorted(maps.Keys(newest.GetSizes())) {
		before, now := earlier.GetSizes()[place], newest.GetSizes()[place]
		if before >= minGuarded && before/shrinkFactor > now {
			list = append(list, Shrink{place, earlier, before, now})
		}
	}
	return list
}

// sinceAccepted returns the index of the last backup whose size a user has accepted, or 0. It hides the earlier ones.
func sinceAccepted(list []*skepv1.VolumeBackup) int {
	for i, b := range slices.Backward(list) {
		if b.GetSizeAccepted() {
			return i
		}
	}
	return 0
}

// Shrunk returns what has shrunk in the last backup of a list, each with the last backup in which it was large.
func Shrunk(list []*skepv1.VolumeBackup) (found []Shrink) {
	for _, earlier := range slices.Backward(list[sinceAccepted(list):]) {
		for _, s := range shrinks(earlier, list[len(list)-1]) {
			if !slices.ContainsFunc(found, func(o Shrink) bool { return o.Place == s.Place }) {
				found = append(found, s)
			}
		}
	}
	return found
}

// guarded returns the IDs of the backups that have the data from before it shrank. If a user has accepted that, the
// backup which says so stays in their place.
func guarded(list []*skepv1.VolumeBackup) (ids []string) {
	accepted := sinceAccepted(list)
	for i, b := range list {
		if len(shrinks(b, list[len(list)-1])) > 0 {
			ids = append(ids, list[max(i, accepted)].GetSnapshot())
		}
	}
	return ids
}

// in returns the words that limit a sentence to the place.
func (s Shrink) in() string {
	if s.Place == "" {
		return ""
	}
	return " in " + s.Place
}

// Warning describes the shrink after a backup. name selects its series in a command.
func (s Shrink) Warning(name string) string {
	return fmt.Sprintf("it has %s%s, less than a tenth of the %s of backup %.8s, so the larger backups do not expire: "+
		"if data was lost, restore it; otherwise run `skep volume backup %s --accept-size`",
		units.HumanSize(float64(s.Now)), s.in(), units.HumanSize(float64(s.Before)), s.Earlier.GetSnapshot(), name)
}
