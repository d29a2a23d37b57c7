package planfmt

import (
	"fmt"
	"slices"
	"strings"

	units "github.com/docker/go-units"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
)

// RestoredPlaces describes what a restore takes from further backups, and what it writes in place.
func RestoredPlaces(t *skepv1.VolumeTransfer) (lines []string) {
	size := func(bytes uint64) string { return units.HumanSizeWithPrecision(float64(bytes), 3) }
	for _, part := range transfers.ByBackup(t) {
		if b := part.GetBackup(); b.GetSnapshot() != t.GetBackup().GetSnapshot() {
			places := slices.Concat(transfers.Names(part), transfers.Paths(part))
			lines = append(lines, fmt.Sprintf("%s: from backup %.8s of %s", strings.Join(places, ", "),
				b.GetSnapshot(), b.GetTime().AsTime().Format("2006-01-02 15:04:05 UTC")))
		}
	}
	if t.GetPath() != "" {
		lines = append(lines, "it gets only "+t.GetPath())
	}
	if t.GetInPlace() {
		lines = append(lines, "the volumes are restored in place: their current data is deleted first, and there is no revert")
	}
	for _, d := range t.GetDirectories() {
		state, now := d.GetState(), "it is missing or empty"
		if state.GetBegun() {
			now = "an earlier restore has begun there"
		} else if state.GetOccupied() {
			now = "its current files (" + size(state.GetUsedBytes()) + ") are deleted first, and there is no revert"
		}
		line := fmt.Sprintf("%s: %s, on the file system at %s (%s, %s free); %s",
			d.GetPath(), size(d.GetBytes()), state.GetFileSystem(), state.GetType(), size(state.GetFreeBytes()), now)
		if kept := slices.DeleteFunc(slices.Concat(d.GetNested(), state.GetMounts()), func(path string) bool {
			return slices.Contains(transfers.Paths(t), path)
		}); len(kept) > 0 {
			line += "; left as it is: " + strings.Join(kept, ", ")
		}
		lines = append(lines, line)
	}
	if len(t.GetDirectories()) > 0 {
		lines = append(lines, "every service that mounts one of these paths is stopped until the restore is complete")
	}
	return lines
}
