package volumebackups

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// This file decides which places a user's restore has, and from which backups.

// maxPath is the longest path of a file.
const maxPath = 4096

// restoration is one request for a restore, with the backup that it selects.
type restoration struct {
	*listing

	c        *Controller
	req      *skepv1.RestoreVolumeRequest
	backup   *skepv1.VolumeBackup
	locator  *skepv1.BackupLocator
	listings []*listing
	warnings []string
	// preferred are the IDs of the backups that the restore of a stack takes instead of newer ones.
	preferred []string
}

func checkRequest(req *skepv1.RestoreVolumeRequest) error {
	switch p := req.GetPath(); {
	case req.GetAs() != "" && req.GetReplace():
		return model.Errorf(model.Invalid, "--as never overwrites a volume: leave out --replace, and choose a name that is free")
	case p == "":
		return nil
	case req.GetAs() == "":
		return model.Errorf(model.Invalid, "--path restores into a new volume: name that with --as")
	case len(p) > maxPath || strings.Contains(p, "\x00") || path.Clean("/"+p) == "/" || slices.Contains(strings.Split(p, "/"), ".."):
		return model.Errorf(model.Invalid, "--path %.200q must name a file or a directory below the root of the volume, such as photos/2026", p)
	default:
		return nil
	}
}

func (l *listing) locate(b *skepv1.VolumeBackup) *skepv1.BackupLocator {
	return &skepv1.BackupLocator{
		Target: l.GetTarget(), Slot: volumes.SlotOf(l.series), All: l.series.All, Snapshot: b.GetSnapshot(), Time: b.GetTime(),
	}
}

// transfer returns the transfer for the request.
func (r *restoration) transfer(ctx context.Context) (t *skepv1.VolumeTransfer, err error) {
	b, slot := r.backup, volumes.SlotName(r.GetSlot())
	switch place := r.subject.Place; {
	case backups.IsDump(b):
		return nil, model.Errorf(model.Precondition, "backup %.8s of %s is a dump, which the application must load: "+
			"`skep volume dump %[2]s` prints it", b.GetSnapshot(), slot)
	case place != "" && !backups.Contains(b, place):
		if !backups.IsDirectory(place) {
			place = "volume " + place
		}
		return nil, model.Errorf(model.NotFound, "backup %.8s of %s does not have %s: choose another from `skep volume backups %[2]s`",
			b.GetSnapshot(), slot, place)
	case r.req.GetAs() != "":
		t, err = r.copy(ctx)
	case r.locator.GetPrimary() && volumes.Surplus(r.state, r.GetSlot()):
		return nil, model.Errorf(model.Precondition, "service %s has no replica in slot %d: remove the service, restore %s, and deploy it again",
			r.GetSlot().GetService(), r.GetSlot().GetSlot(), slot)
	default:
		t, err = r.replacement(ctx)
	}
	if err == nil && len(b.GetDirectories()) == 0 { // otherwise the node measures its part of the backup
		t.Bytes = b.GetBytes()
	}
	return t, err
}

// copy returns the transfer into a new volume.
func (r *restoration) copy(ctx context.Context) (*skepv1.VolumeTransfer, error) {
	names, name := slices.Concat(r.backup.GetVolumes(), r.backup.GetDirectories()), r.req.GetBackup().GetName()
	if own := r.stored(r.subject.Wanted()); slices.Contains(names, name) {
		names = []string{name}
	} else if len(own) > 0 && r.isShared() { // it has the data of other services too
		names = own
	} else if len(r.backup.GetVolumes()) > 0 {
		names = r.backup.GetVolumes()
	}
	if len(names) != 1 {
		return nil, model.Errorf(model.Invalid, "the backup has the volumes %s: name the one to restore as %s",
			strings.Join(names, ", "), r.req.GetAs())
	}
	others := slices.DeleteFunc(r.stored(r.subject.Directories), func(dir string) bool { return dir == names[0] })
	if len(others) > 0 && name != names[0] {
		r.warnings = append(r.warnings, fmt.Sprintf("only %s is restored. The backup also has %s: name each to restore it into a volume",
			names[0], strings.Join(others, ", ")))
	}
	err := cmp.Or(volumes.CheckName(r.req.GetAs()), r.inScope("volume", r.req.GetAs()), r.checkSource(ctx, names[0]))
	if err == nil && !backups.IsDirectory(names[0]) {
		err = volumes.CheckName(names[0])
	}
	t := &skepv1.VolumeTransfer{
		Kind: skepv1.VolumeTransfer_RESTORE, Backup: r.locator, Path: strings.TrimPrefix(path.Clean("/"+r.req.GetPath()), "/"),
		Volumes: []*skepv1.TransferredVolume{{Name: r.req.GetAs(), BackupName: names[0]}},
	}
	holder := r.state.Node(cmp.Or(transfers.Record(r.state, r.GetSlot()).GetCurrent().GetNodeId(), r.subject.Holders[r.series]))
	if holder != nil && transfers.CheckNode(holder) == nil {
		t.ToNodeId, t.To = holder.GetId(), model.NodeName(holder)
	}
	return t, err
}

// isShared reports whether the backup may have the data of other services, which the slot does not mount.
func (r *restoration) isShared() bool {
	isOfAnother := func(p *skepv1.Place) bool {
		isOwn := slices.Contains(r.subject.Volumes, p.GetName()) || slices.Contains(r.subject.Directories, p.GetName())
		return !isOwn && backups.Contains(r.backup, p.GetName()) && backups.SeriesOf(p) == r.series
	}
	return r.series.All || slices.ContainsFunc(backups.Take(r.state).Places(), isOfAnother)
}

// stored returns those of some places that the backup has.
func (r *restoration) stored(places []string) []string {
	return slices.DeleteFunc(slices.Clone(places), func(place string) bool { return !backups.Contains(r.backup, place) })
}

// replacement returns the transfer of the places under their own names. If their node is lost, it also has those of the
// slots that share them, because none can go to another node alone.
func (r *restoration) replacement(ctx context.Context) (*skepv1.VolumeTransfer, error) {
	names, err := r.ownVolumes()
	if err != nil {
		return nil, err
	}
	o := restores.Order{Slots: []*skepv1.Slot{r.GetSlot()}, Replace: r.req.GetReplace()}
	unit := restores.UnitOf(r.state, r.GetSlot())
	from := r.state.Node(unit.NodeID)
	isLost := unit.NodeID != "" && (from == nil || from.GetStatus().GetState() == api.NodeStatus_DOWN)
	to, _ := volumes.NodeNamed(r.state, r.req.GetNode()) // the mover reports an unknown one
	switch leaves := r.req.GetNode() != "" && from != nil && to != from; {
	case backups.IsDirectory(r.subject.Place) && !leaves:
		names = append(names, r.subject.Place)
	case volumes.Service(r.state, r.GetSlot()) == nil && r.subject.Place == "":
		names = append(names, r.backup.GetDirectories()...)
	case r.subject.Place == "" || leaves:
		names = append(names, r.subject.Directories...)
	}
	if isLost {
		o.Slots, names = unit.Slots, append(names, unit.Places...)
	}
	if slices.ContainsFunc(o.Slots, func(slot *skepv1.Slot) bool { return r.inScope("service", slot.GetService()) != nil }) {
		return nil, model.Errorf(model.Denied, "a service outside your scope shares the data of %s: ask an admin", volumes.SlotName(r.GetSlot()))
	}
	for i, name := range names {
		if slices.Index(names, name) < i {
			continue
		}
		if err := r.add(ctx, &o, name, isLost); err != nil {
			return nil, err
		}
	}
	if !slices.ContainsFunc(o.Places, func(p restores.Place) bool { return p.Backup != nil }) {
		return nil, model.Errorf(model.Precondition, "backup %.8s has nothing to restore for %s: %s", r.backup.GetSnapshot(),
			volumes.SlotName(r.GetSlot()), cmp.Or(strings.Join(r.warnings, "; "), "restore its data into a new volume with --as"))
	}
	return o.Transfer(r.state)
}

// ownVolumes returns the volumes of the backup that the restore replaces for the slot itself.
func (r *restoration) ownVolumes() ([]string, error) {
	name, service, all := r.req.GetBackup().GetName(), volumes.Service(r.state, r.GetSlot()), r.backup.GetVolumes()
	switch {
	case backups.IsDirectory(name) || len(all) == 0:
		return nil, nil
	case !r.isShared():
		return backups.Restorable(r.state, r.GetSlot(), r.backup, name)
	case service == nil && len(r.subject.Volumes) > 0: // it has the volumes of other services too
		return r.stored(r.subject.Volumes), nil
	}
	own := slices.DeleteFunc(slices.Clone(all), func(volume string) bool {
		return service != nil && !slices.Contains(r.subject.Volumes, volume) && !volumes.Mounts(service, r.GetSlot(), volume)
	})
	if slices.Contains(all, name) && !slices.Contains(own, name) {
		return nil, model.Errorf(model.Precondition, "service %s does not mount volume %s: restore it into a new volume with --as",
			r.GetSlot().GetService(), name)
	}
	return own, nil
}

// add adds a place to an order, if it has a backup.
func (r *restoration) add(ctx context.Context, o *restores.Order, name string, isLost bool) (err error) {
	p, asked := restores.Place{Name: name, Backup: r.locator}, r.req.GetBackup()
	isNewest := asked.GetSnapshot() == "" && asked.GetAt() == nil
	switch {
	case !isNewest && backups.IsDirectory(r.subject.Place) && name != r.subject.Place && isLost: // only the directory is to go back
		p.Backup, err = r.search(ctx, o.Slots, name, nil)
	case !backups.Contains(r.backup, name):
		p.Backup, err = r.search(ctx, o.Slots, name, asked)
	case isNewest: // it may have shrunk, although the place that the user has named has not
		_, err = r.choose(&skepv1.BackupSelector{Name: name})
	}
	if err != nil {
		return err
	}
	if !backups.IsDirectory(name) {
		if p.Backup == nil && !r.isExcluded(name) { // the mover refuses to leave it behind
			return nil
		} else if p.Backup == nil {
			r.warnings = append(r.warnings, "volume "+name+" is excluded from backups, and starts empty")
		}
		o.Places = append(o.Places, p)
		return r.inScope("volume", name)
	}
	if p.Backup == nil {
		if !r.isExcluded(name) {
			r.warnings = append(r.warnings, name+" has no backup, and is not restored")
		}
		return nil
	}
	// What the services only read, and what has outlived their volumes, is no older than its backup.
	isNamed, hasLostVolumes := name == r.subject.Place, transfers.Record(r.state, r.GetSlot()).GetCurrent().GetLost()
	isOptional := !isNamed && r.onlyRead(o.Slots, name)
	p.IfEmpty = isOptional || !isNamed && (isLost || hasLostVolumes)
	err = cmp.Or(checkDirectory(ctx, r.state, o.Slots, name, true), restores.CheckPath(r.state, name))
	if err != nil && (isOptional || p.IfEmpty && !isLost) {
		r.warnings = append(r.warnings, fmt.Sprintf("%s is not restored: %v", name, err))
		return nil
	}
	o.Places = append(o.Places, p)
	return err
}

// onlyRead reports whether the services of some slots mount a directory, and none can write to it.
func (r *restoration) onlyRead(slots []*skepv1.Slot, dir string) (isRead bool) {
	for _, slot := range slots {
		binds := hostdirs.Binds(volumes.Service(r.state, slot).GetSpec().GetTask())
		if slices.Contains(binds, hostdirs.Bind{Path: dir}) {
			return false
		}
		isRead = isRead || slices.Contains(binds, hostdirs.Bind{Path: dir, ReadOnly: true})
	}
	return isRead
}

// isExcluded reports whether the labels of all services that mount a place leave it out of backups.
func (r *restoration) isExcluded(name string) bool {
	uses := slices.DeleteFunc(backups.Take(r.state).Places(), func(p *skepv1.Place) bool { return p.GetName() != name })
	return len(uses) > 0 && !slices.ContainsFunc(uses, func(p *skepv1.Place) bool { return p.GetCoverage() != skepv1.Place_EXCLUDED })
}

// search returns a backup of a place of some slots, or nil. It is the newest, or the nearest in time to the one that asked
// names, which may be nil.
func (r *restoration) search(
	ctx context.Context, slots []*skepv1.Slot, place string, asked *skepv1.BackupSelector,
) (*skepv1.BackupLocator, error) {
	var series []backups.Series
	for _, status := range restores.Holding(r.state, r.GetSlot(), []string{place}) {
		series = append(series, backups.SeriesOf(status))
	}
	if len(series) == 0 && r.backup.GetForeign() || restores.RestoredState(r.state) != nil { // the state may not know the last backups
		for _, slot := range slots {
			series = append(series, backups.OwnSeries(slot), backups.Series{Service: slot.GetService(), Slot: slot.GetSlot(), All: true})
		}
	}
	if backups.Contains(r.backup, place) {
		series = append(series, r.series)
	}
	var found []*listing
	for _, one := range series {
		l, err := r.listed(ctx, one)
		if err != nil {
			return nil, err
		}
		found = append(found, l.only(place))
	}
	r.dropNewer(found, place)
	selector := &skepv1.BackupSelector{Name: place, At: asked.GetAt()}
	l := newest(found, selector, func(*skepv1.VolumeBackup) bool { return true })
	if l == nil {
		return nil, nil //nolint:nilnil // the place has no backup
	}
	if asked.GetSnapshot() != "" {
		distance := func(b *skepv1.VolumeBackup) int64 {
			return int64(b.GetTime().AsTime().Sub(r.backup.GetTime().AsTime()).Abs())
		}
		selector.Snapshot = slices.MinFunc(l.GetBackups(), func(a, b *skepv1.VolumeBackup) int { return cmp.Compare(distance(a), distance(b)) }).
			GetSnapshot()
	}
	b, err := l.choose(selector)
	if err != nil {
		return nil, err
	}
	req := &skepv1.RestoreVolumeRequest{Backup: selector, Node: r.req.GetNode()}
	warnings, err := restores.Check(r.state, l.ListVolumeBackupsResponse, b, req)
	r.warnings = append(r.warnings, warnings...)
	return l.locate(b), err
}

// listed returns the listing of a series, and reads each repository only once.
func (r *restoration) listed(ctx context.Context, series backups.Series) (*listing, error) {
	if i := slices.IndexFunc(r.listings, func(l *listing) bool { return l.series.Path() == series.Path() }); i >= 0 {
		return r.listings[i], nil
	}
	target := r.req.GetBackup().GetTarget()
	if series.Status(r.state) == nil {
		target = r.GetTarget()
	}
	l, err := r.c.open(ctx, r.query, volumes.SlotOf(series), series, target)
	if err == nil {
		r.listings = append(r.listings, l)
	}
	return l, err
}
