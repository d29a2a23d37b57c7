package backups

import (
	"cmp"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
)

// This file reads backups from the tags of restic's snapshots. docs/format/backup.md describes them.

// The tags without a value.
const (
	CompleteTag   = "skep"
	IncompleteTag = "skep-incomplete"
	AcceptedTag   = "size-accepted"
	// HeirTag says that the swarm of this backup has also made those without SwarmTag.
	HeirTag = "owns-untagged"
)

// The tags with values.
const (
	// SwarmTag has the Name of the Owner that made a snapshot.
	SwarmTag     = "swarm"
	ModeTag      = "mode"
	BytesTag     = "bytes"
	VolumeTag    = "volume"
	DirectoryTag = "directory"
	PrimaryTag   = "primary-slot"
	// AfterTag is the highest Rank among the backups that were made earlier.
	AfterTag = "after"
	sizeTag  = "size"
)

// Snapshot is one entry of `restic snapshots`.
type Snapshot struct {
	ID   string    `json:"id"`
	Time time.Time `json:"time"`
	Tags []string  `json:"tags"`
}

// Values returns the values of the tags NAME=VALUE with a name.
func (s Snapshot) Values(name string) []string {
	var values []string
	for _, tag := range s.Tags {
		if value, ok := strings.CutPrefix(tag, name+"="); ok {
			values = append(values, value)
		}
	}
	return values
}

// Value returns the value of a tag that occurs once at most, or "".
func (s Snapshot) Value(name string) string { return strings.Join(s.Values(name), "") }

// Rank orders snapshots as they were made, even if a clock was wrong.
func (s Snapshot) Rank() int64 {
	after, _ := strconv.ParseInt(s.Value(AfterTag), 10, 64) // most have none
	return max(s.Time.UnixNano(), after+1)
}

// SizeTag returns the tag with the size of a volume or a directory.
func SizeTag(place string, bytes uint64) string {
	return sizeTag + "=" + strconv.FormatUint(bytes, 10) + "/" + url.PathEscape(place)
}

// In returns the backups among the snapshots of a series, in the order in which they were made.
func In(snapshots []Snapshot) (list []*skepv1.VolumeBackup) {
	byRank := func(a, b Snapshot) int { return cmp.Compare(a.Rank(), b.Rank()) }
	for _, s := range slices.SortedStableFunc(slices.Values(snapshots), byRank) {
		if slices.Contains(s.Tags, CompleteTag) {
			list = append(list, s.backup())
		}
	}
	for _, s := range snapshots {
		markSuperseded(list, s.Value(SupersedesTag), s.Value(SuccessorTag))
	}
	return list
}

func (s Snapshot) backup() *skepv1.VolumeBackup {
	b := &skepv1.VolumeBackup{
		Snapshot: s.ID, Time: timestamppb.New(s.Time), Mode: s.Value(ModeTag), Volumes: s.Values(VolumeTag), Swarm: s.Value(SwarmTag),
		SizeAccepted: slices.Contains(s.Tags, AcceptedTag), Sizes: map[string]uint64{},
	}
	b.Bytes, _ = strconv.ParseUint(s.Value(BytesTag), 10, 64)         // zero if a user has removed the tag
	b.PrimarySlot, _ = strconv.ParseUint(s.Value(PrimaryTag), 10, 64) // zero without the tag
	for _, value := range s.Values(DirectoryTag) {
		if path, err := url.PathUnescape(value); err == nil {
			b.Directories = append(b.Directories, path)
		}
	}
	for _, value := range s.Values(sizeTag) {
		bytes, escaped, _ := strings.Cut(value, "/")
		if place, err := url.PathUnescape(escaped); err == nil {
			b.Sizes[place], _ = strconv.ParseUint(bytes, 10, 64) // zero if a user has edited the tag
		}
	}
	return b
}

// markSuperseded names the successor in the backup with an ID, if the list has it, and in the earlier ones of its swarm.
func markSuperseded(list []*skepv1.VolumeBackup, id, successor string) {
	if id == "" {
		return
	}
	last := slices.IndexFunc(list, func(b *skepv1.VolumeBackup) bool { return b.GetSnapshot() == id })
	for _, b := range list[:last+1] {
		if SwarmOf(b.GetSwarm()) == SwarmOf(list[last].GetSwarm()) {
			b.Superseded, b.Successor = true, successor
		}
	}
}

// PlacesOf returns the volumes and the directories of a backup.
func PlacesOf(b Stored) []string { return slices.Concat(b.GetVolumes(), b.GetDirectories()) }
