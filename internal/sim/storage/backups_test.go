package storage

import (
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file simulates scheduled backups, and checks that status reports the data that they have missed.

const (
	hourly = "0 * * * *"
	// overdue is how long a write may be in no backup: one period of the schedule, and the hour that the manual allows.
	overdue = 2 * time.Hour
)

// clock returns the wall clock, which schedules use. It jumps ahead, so that hours pass without their timers.
func (s *swarm) clock() time.Time { return time.Now().Add(s.jumped) }

// stepBackups does the work that is due, as control/volumebackups and the nodes do.
func (s *swarm) stepBackups() error {
	return s.write(func(tx *store.Tx) error {
		var errs []error
		for _, status := range backups.List(tx.Snapshot()) {
			if transfers.Record(tx.Snapshot(), status.GetSlot()) == nil {
				errs = append(errs, backups.Remove(tx, backups.SeriesOf(status)))
			}
		}
		for service := range tx.Snapshot().Services() {
			for _, slot := range backups.Slots(tx.Snapshot(), service) {
				if status := s.work(tx.Snapshot(), slot); status != nil {
					errs = append(errs, backups.Put(tx, rand.Reader, status))
				}
			}
		}
		return errors.Join(errs...)
	})
}

// work returns the status of a slot after all that is due, or nil if nothing can be done.
func (s *swarm) work(view *store.Snapshot, slot backups.Slot) (status *skepv1.BackupStatus) {
	h := s.host(slot.Record.GetCurrent().GetNodeId())
	for {
		result := &skepv1.BackupResult{StartedAt: timestamppb.New(s.clock()), EndedAt: timestamppb.New(s.clock())}
		switch due := slot.Due(s.clock()); {
		case due == backups.Enroll:
			status = slot.Enrolled(s.clock())
		case due == backups.Nothing, h == nil, h.cut, transfers.Active(view, slot.Record) != nil:
			return status
		case due == backups.Check:
			status = model.Clone(slot.Status)
			backups.Checked(status, slot.Status, []*skepv1.VolumeBackup{{Snapshot: status.GetGood().GetSnapshot()}}, result)
		default:
			status = model.Clone(slot.Status)
			if due == backups.Backup {
				s.store(h, slot, result)
			}
			backups.Finish(status, slot.Status, due, result)
		}
		slot.Status = status
	}
}

// store makes a backup of a slot's volumes on a host.
func (s *swarm) store(h *host, slot backups.Slot, result *skepv1.BackupResult) {
	list := backups.Volumes(slot)
	if s.targetFails || slices.ContainsFunc(list, func(v *skepv1.LocalVolume) bool {
		return h.disks[v.GetName()] == nil || h.disks[v.GetName()].id != v.GetId()
	}) {
		result.Error = "the target is full, or a volume is gone"
		return
	}
	result.Snapshot = fmt.Sprint("b", s.next())
	for _, v := range list {
		result.Volumes = append(result.Volumes, v.GetName())
		maps.DeleteFunc(s.oracle.unsaved, func(_ slotUse, w unsavedWrite) bool { return slices.Contains(h.disks[v.GetName()].writes, w.number) })
	}
	s.oracle.note("%s is backed up on %s: %v", volumes.SlotName(slot.Record), h.name, result.GetVolumes())
}

// slotUse is a slot that writes to a volume.
type slotUse struct {
	service, volume string
	slot            uint64
}

// unsavedWrite is the last write of a slot that has a schedule, while no backup has it.
type unsavedWrite struct {
	number int
	at     time.Time
	// untracked is set until a restored state knows the slot. Its schedule counts from then.
	untracked bool
}

// scheduled reports whether a slot's service asks for backups of a volume.
func (k slotUse) scheduled(s *store.Snapshot) bool {
	spec := s.Service(s.IDByName(model.Services, k.service)).GetSpec()
	return spec.GetAnnotations().GetLabels()[volumespec.BackupLabel] != "" && k.slot <= uint64(max(1, model.Replicas(spec))) &&
		slices.Contains(usesOf(&api.Task{Spec: spec.GetTask(), Slot: k.slot}), use{name: k.volume})
}

// restartPeriods gives a new period to the slots whose backups a restored state had not begun to track.
func (o *oracle) restartPeriods(restored *store.Snapshot) {
	for k, w := range o.unsaved {
		if backups.Status(restored, &skepv1.Slot{Service: k.service, Slot: k.slot}) == nil {
			o.unsaved[k] = unsavedWrite{number: w.number, at: o.clock(), untracked: true}
		}
	}
}

// handOverPeriods gives a new period to the slots that another replica now stands for, whose schedule then counts.
func (o *oracle) handOverPeriods() {
	s := o.state.View()
	for k, w := range o.unsaved {
		service := s.Service(s.IDByName(model.Services, k.service))
		isOwn := slices.ContainsFunc(backups.Slots(s, service), func(b backups.Slot) bool { return b.Record.GetSlot() == k.slot })
		if service != nil && volumes.SharesAll(service.GetSpec()) && !isOwn {
			o.unsaved[k] = unsavedWrite{number: w.number, at: o.clock(), untracked: w.untracked}
		}
	}
}

// checkBackups checks that status has a problem with the data of each service whose last write is overdue.
func (o *oracle) checkBackups() {
	s := o.state.View()
	for k, w := range o.unsaved {
		if w.untracked && volumes.Find(s, k.service, k.slot) != nil {
			w = unsavedWrite{number: w.number, at: o.clock()}
			o.unsaved[k] = w
		}
		if o.clock().Sub(w.at) <= overdue {
			continue
		}
		overview := health.Evaluate(health.Input{State: s}, o.clock())
		problems := slices.Concat(overview.GetDetails(), overview.GetNotes())
		for _, p := range overview.GetDetails() {
			problems = append(problems, p.GetConsequences()...)
		}
		if !slices.ContainsFunc(problems, func(p *skepv1.Problem) bool {
			return slices.Contains(p.GetNames(), k.service) && (strings.HasPrefix(p.GetCode(), "backup-") || strings.HasPrefix(p.GetCode(), "volume-"))
		}) {
			o.fail("the write %d of %s.%d to %s is in no backup, and status says:\n%s", w.number, k.service, k.slot, k.volume, o.status())
		}
		o.overdue++
	}
}
