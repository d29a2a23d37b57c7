package restores

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Place is a volume or a directory, with the backup to restore it from.
type Place struct {
	Name string
	// Backup is nil for a volume that is to be created empty.
	Backup *skepv1.BackupLocator
	// IfEmpty leaves a directory that has files as it is. Otherwise the restore is refused, unless it may replace them.
	IfEmpty bool
}

// Order describes a restore of places under their own names, all on one node.
type Order struct {
	// Slots are those whose data it is, as in a Unit. There is at least one.
	Slots []*skepv1.Slot
	// Places must include one with a backup.
	Places []Place
	// Node is a host name or an ID. "" means the node that has the data or, if that is lost, the scheduler's choice.
	Node string
	// Replace is as in skepv1.RestoreVolumeRequest.
	Replace bool
	// Tag identifies the order for transfers.Tagged, or is "".
	Tag string
}

// Transfer returns the transfer for an order. Its target is set if the node that has the data is reachable.
func (o Order) Transfer(s *store.Snapshot) (*skepv1.VolumeTransfer, error) {
	stored := slices.IndexFunc(o.Places, func(p Place) bool { return p.Backup != nil })
	if stored < 0 || len(o.Slots) == 0 {
		return nil, model.Errorf(model.Invalid, "a restore needs a slot and a backup")
	}
	nodeOf := func(slot *skepv1.Slot) string { return transfers.Record(s.Whole(), slot).GetCurrent().GetNodeId() }
	hasVolumes := func(slot *skepv1.Slot) bool {
		return len(transfers.Record(s.Whole(), slot).GetCurrent().GetVolumes()) > 0
	}
	// A slot without volumes may have followed a new node with the name of the lost one, so it does not say where the data was.
	at := slices.IndexFunc(o.Slots, hasVolumes)
	if at < 0 {
		at = max(0, slices.IndexFunc(o.Slots, func(slot *skepv1.Slot) bool { return nodeOf(slot) != "" }))
	}
	first := o.Slots[at]
	t, err := transfers.New(s.Whole(), skepv1.VolumeTransfer_RESTORE, first)
	if err != nil {
		return nil, err
	}
	t.Backup, t.Replace, t.Tag = o.Places[stored].Backup, o.Replace, o.Tag
	for _, p := range o.Places {
		if err := add(s, t, p); err != nil {
			return nil, err
		}
	}
	holder := t.GetFromNodeId()
	if len(t.GetDirectories()) > 0 {
		for _, slot := range o.Slots { // transfers.Gather finds only those that share volumes
			if slot != first && (nodeOf(slot) == t.GetFromNodeId() || t.GetFromLost() && !hasVolumes(slot)) {
				t.Slots = append(t.Slots, slot)
			}
		}
		slices.SortFunc(t.Directories, func(a, b *skepv1.RestoredDirectory) int { return cmp.Compare(a.GetPath(), b.GetPath()) })
		last, _ := hostdirs.LastNode(s.Whole(), first.GetService())
		holder = cmp.Or(holder, UnitOf(s, first).NodeID, last)
		surround(s.Whole(), t, holder)
	}
	if n := s.Node(holder); n != nil && transfers.CheckNode(n) == nil {
		t.ToNodeId, t.To = n.GetId(), model.NodeName(n)
	}
	isAnyNode := t.GetToNodeId() == "" && o.Node == "" && len(slices.Collect(s.Whole().Nodes())) > 1
	if isAnyNode && o.Replace && len(t.GetDirectories()) > 0 {
		return nil, model.Errorf(model.Precondition, "the node that had %s is unknown or unavailable, and --replace deletes files: "+
			"name the node with --node", t.GetDirectories()[0].GetPath())
	}
	return t, nil
}

func add(s *store.Snapshot, t *skepv1.VolumeTransfer, p Place) error {
	own := p.Backup
	if proto.Equal(own, t.GetBackup()) {
		own = nil
	}
	if !backups.IsDirectory(p.Name) {
		t.Volumes = append(t.Volumes, &skepv1.TransferredVolume{Name: p.Name, BackupName: p.Name, Backup: own, Empty: p.Backup == nil})
		return volumes.CheckName(p.Name)
	}
	if p.Backup == nil {
		return model.Errorf(model.Invalid, "directory %s has no backup to restore", p.Name)
	}
	t.Directories = append(t.Directories, &skepv1.RestoredDirectory{Path: p.Name, Backup: own, IfEmpty: p.IfEmpty})
	return CheckPath(s, p.Name)
}

// CheckPath returns why no restore may write to a path. Its node checks it again, without symbolic links.
func CheckPath(s *store.Snapshot, dir string) error {
	hasTarget := slices.ContainsFunc(TargetDirs(s), func(target string) bool { return hostpath.Overlap(dir, target) })
	if hasTarget || !hostpath.Restorable(dir) {
		return model.Errorf(model.Precondition, "%.200s belongs to the system or overlaps a backup target, so no restore writes there: "+
			"restore it into a volume with --as", dir)
	}
	return nil
}

// TargetDirs returns the locations of the targets that are directories.
func TargetDirs(s *store.Snapshot) (dirs []string) {
	for _, t := range backups.Targets(s) {
		if backups.IsDirectory(t.GetLocation()) {
			dirs = append(dirs, t.GetLocation())
		}
	}
	return dirs
}

// CheckNesting returns an error if a service has begun to mount a path below a directory of a transfer, whose files
// that would delete.
func CheckNesting(s *store.Snapshot, t *skepv1.VolumeTransfer) error {
	now := proto.CloneOf(t)
	surround(s.Whole(), now, t.GetToNodeId())
	for i, d := range t.GetDirectories() {
		for _, path := range now.GetDirectories()[i].GetNested() {
			if t.GetReplace() && !slices.Contains(d.GetNested(), path) && !slices.Contains(d.GetInner(), path) {
				return model.Errorf(model.Precondition, "a service has begun to mount a path below %s: repeat the restore", d.GetPath())
			}
		}
	}
	return nil
}

// grantedPaths returns the directories in which the users of some stack can have made links.
func grantedPaths(s *store.Snapshot) (paths []string) {
	for _, g := range teams.Of(s).Policy().GetGrants() {
		if g.GetKind() == grants.Mount && !g.GetReadOnly() {
			paths = append(paths, g.GetName())
		}
	}
	return paths
}

// surround completes the directories of a transfer with how services use the paths around them. nodeID is that of the node
// whose data it is, or "".
func surround(s *store.Snapshot, t *skepv1.VolumeTransfer, nodeID string) {
	places, restored := backups.Take(s).Places(), transfers.Paths(t)
	written := slices.Concat(hostdirs.Written(s), grantedPaths(s), restored) // a backup can have links too
	for _, d := range t.GetDirectories() {
		isBelow := func(path string) bool { return strings.HasPrefix(path, d.GetPath()+"/") }
		for _, dir := range written {
			if strings.HasPrefix(d.GetPath(), dir+"/") && (d.GetWithin() == "" || len(dir) < len(d.GetWithin())) {
				d.Within = dir
			}
			if isBelow(dir) && !slices.Contains(d.GetInner(), dir) { // its service may have been removed
				d.Inner = append(d.Inner, dir)
			}
		}
		d.Nested = slices.DeleteFunc(slices.Clone(restored), func(path string) bool { return !isBelow(path) })
		for _, p := range places {
			switch isElsewhere := nodeID != "" && p.GetNodeId() != "" && p.GetNodeId() != nodeID; {
			case !isBelow(p.GetName()):
			case p.GetCoverage() != skepv1.Place_COVERED, isElsewhere: // backups of the directory may have it as a part of that
				d.Inner = append(d.Inner, p.GetName())
			case !slices.Contains(d.GetNested(), p.GetName()):
				d.Nested = append(d.Nested, p.GetName())
			}
		}
	}
}
