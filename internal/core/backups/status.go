package backups

import (
	"io"
	"slices"
	"strconv"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/volumes"
)

func statuses() store.Collection[*skepv1.BackupStatus] {
	return store.Collection[*skepv1.BackupStatus]{Kind: model.BackupKind, Description: "the last backups and restore tests of a slot"}
}

func key(slot volumes.Slot) string {
	return slot.GetService() + "/" + strconv.FormatUint(slot.GetSlot(), 10)
}

// Status returns the status of a slot, nil if it has none. The caller owns it.
func Status(s *store.Snapshot, slot volumes.Slot) *skepv1.BackupStatus {
	return statuses().Get(s, key(slot))
}

// List returns the status of each slot that has one.
func List(s *store.Snapshot) []*skepv1.BackupStatus { return statuses().List(s, "") }

// Put stores a status.
func Put(tx *store.Tx, random io.Reader, status *skepv1.BackupStatus) error {
	return statuses().Put(tx, random, key(status.GetSlot()), status)
}

// Remove deletes the status of a slot, if it has one.
func Remove(tx *store.Tx, slot volumes.Slot) error {
	if r := statuses().Resource(tx.Snapshot(), key(slot)); r != nil {
		return tx.Remove(model.Resources, r.GetId())
	}
	return nil
}

// Labeled reports whether a service, which may be nil, asks for backups.
func Labeled(service *api.Service) bool {
	return service.GetSpec().GetAnnotations().GetLabels()[volumespec.BackupLabel] != ""
}

// Concerns reports whether an event changes a status, a target, or a service with backups.
func Concerns(e model.Event) bool {
	old, _ := e.Old.(*api.Service)
	updated, _ := e.New.(*api.Service)
	return Labeled(old) || Labeled(updated) || statuses().Concerns(e) || targets().Concerns(e)
}

// Slot is a slot whose service asks for backups, and that has data.
type Slot struct {
	Service *api.Service
	Record  *skepv1.SlotVolumes
	// Status is nil until the leader has stored one.
	Status *skepv1.BackupStatus
	Config Config
	Target *skepv1.BackupTarget
	// Err is why Config or Target is not set.
	Err error
	// Task is the newest task of the slot that has started, which a restore test is confined like; nil if there is none.
	Task *api.Task
	// Surplus is the result of the function of that name.
	Surplus bool
	// Doubt says why the copy that a restored state names may be outdated. A backup of it would pass for the newest data.
	Doubt string
}

// Slots returns the slots of a service that are backed up. Of those that share all their volumes, the first stands for
// the rest.
func Slots(s *store.Snapshot, service *api.Service) []Slot {
	if !Labeled(service) {
		return nil
	}
	config, invalid := ParseConfig(Labels(service.GetSpec().GetAnnotations().GetLabels()))
	var list []Slot
	records, sharesAll := volumes.List(s, model.NameOf(service)), volumes.SharesAll(service.GetSpec())
	if sharesAll {
		records = volumes.Replicas(s, model.NameOf(service))
	}
	for _, record := range records {
		slot := Slot{Service: service, Record: record, Status: Status(s, record), Config: config, Err: invalid}
		isCovered := sharesAll && slices.ContainsFunc(list, func(o Slot) bool {
			return o.Record.GetCurrent().GetNodeId() == record.GetCurrent().GetNodeId()
		})
		if len(Volumes(slot)) == 0 || isCovered {
			continue
		}
		if started := slices.DeleteFunc(volumes.Tasks(s, record), func(t *api.Task) bool { return !model.Started(t) }); len(started) > 0 {
			slot.Task = slices.MaxFunc(started, created)
		}
		slot.Surplus, slot.Doubt = volumes.Surplus(s, record), volumes.Doubt(s, record)
		if invalid == nil {
			slot.Target, slot.Err = TargetOf(s, service, slot.Status)
		}
		list = append(list, slot)
	}
	return list
}
