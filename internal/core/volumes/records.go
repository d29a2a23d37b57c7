package volumes

import (
	"cmp"
	"io"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

func slotRecords() store.Collection[*skepv1.SlotVolumes] {
	return store.Collection[*skepv1.SlotVolumes]{
		Kind:        model.SlotVolumesKind,
		Description: "which node holds the local volumes of a service's slot",
	}
}

func recordKey(service string, slot uint64) string {
	return service + "/" + strconv.FormatUint(slot, 10)
}

// ServiceOf returns the name of the service that a volume record, a transfer or a backup status belongs to, and "" for
// other resources.
func ServiceOf(r *api.Resource) string {
	if kind := r.GetKind(); kind != model.SlotVolumesKind && kind != model.TransferKind && kind != model.BackupKind {
		return ""
	}
	if parts := strings.Split(r.GetAnnotations().GetName(), "/"); len(parts) == 3 {
		return parts[1]
	}
	return ""
}

// Find returns the record of a slot, nil if there is none. The caller owns it.
func Find(s *store.Snapshot, service string, slot uint64) *skepv1.SlotVolumes {
	return slotRecords().Get(s, recordKey(service, slot))
}

// Finder returns Find for one snapshot.
func Finder(s *store.Snapshot) func(service string, slot uint64) *skepv1.SlotVolumes {
	return func(service string, slot uint64) *skepv1.SlotVolumes { return Find(s, service, slot) }
}

// List returns the records of the service with a name, or all for "", by name and slot. The caller owns them.
func List(s *store.Snapshot, service string) []*skepv1.SlotVolumes {
	list := slotRecords().List(s, service)
	slices.SortFunc(list, func(a, b *skepv1.SlotVolumes) int {
		return cmp.Or(cmp.Compare(a.GetService(), b.GetService()), cmp.Compare(a.GetSlot(), b.GetSlot()))
	})
	return list
}

// Concerns reports whether an event is the change of a record.
func Concerns(e model.Event) bool {
	return slotRecords().Concerns(e)
}

// Put stores a record unless it is unchanged. IDs are taken from random.
func Put(tx *store.Tx, random io.Reader, record *skepv1.SlotVolumes) error {
	if proto.Equal(record, Find(tx.Snapshot(), record.GetService(), record.GetSlot())) {
		return nil
	}
	return slotRecords().Put(tx, random, recordKey(record.GetService(), record.GetSlot()), record)
}

// PutAll is Put for several records.
func PutAll(tx *store.Tx, random io.Reader, records []*skepv1.SlotVolumes) error {
	for _, record := range records {
		if err := Put(tx, random, record); err != nil {
			return err
		}
	}
	return nil
}

// Remove deletes a stored record.
func Remove(tx *store.Tx, record *skepv1.SlotVolumes) error {
	r := slotRecords().Resource(tx.Snapshot().Whole(), recordKey(record.GetService(), record.GetSlot()))
	return tx.Remove(model.Resources, r.GetId())
}

// Service returns the service that has the record's name now, nil if there is none.
func Service(s *store.Snapshot, record Slot) *api.Service {
	return s.Service(s.IDByName(model.Services, record.GetService()))
}

// Slot is a message that names a slot.
type Slot interface {
	GetService() string
	GetSlot() uint64
}

// SlotOf returns the slot of a record.
func SlotOf(record Slot) *skepv1.Slot {
	return &skepv1.Slot{Service: record.GetService(), Slot: record.GetSlot()}
}

// SlotName returns SERVICE.SLOT.
func SlotName(record Slot) string {
	return record.GetService() + "." + strconv.FormatUint(record.GetSlot(), 10)
}

// Names returns the names of a copy's volumes, separated by commas.
func Names(c *skepv1.VolumeCopy) string {
	names := make([]string, len(c.GetVolumes()))
	for i, v := range c.GetVolumes() {
		names[i] = v.GetName()
	}
	return strings.Join(names, ", ")
}

// Abandoned returns the copies that tasks of the slot have run on and that it no longer uses.
func Abandoned(record *skepv1.SlotVolumes) []*skepv1.VolumeCopy {
	return slices.DeleteFunc(slices.Clone(record.GetOthers()), func(c *skepv1.VolumeCopy) bool {
		return c.GetLeftAt() == nil || len(c.GetVolumes()) == 0
	})
}

// Tracked reports whether the swarm records where the data of a service's tasks is. The tasks of global services
// never change nodes, and have no records.
func Tracked(spec *api.ServiceSpec) bool {
	return spec.GetGlobal() == nil && spec.GetGlobalJob() == nil &&
		(model.Stays(spec.GetAnnotations()) || model.HasLocalVolume(spec.GetTask()))
}

// CopyFor returns the copy that a task should start on, nil if any node will do. That is the current one, unless the
// service has mounted other volumes in between, as before a rollback.
func CopyFor(record *skepv1.SlotVolumes, t *api.Task) *skepv1.VolumeCopy {
	if c := record.GetCurrent(); c == nil || binds(c, t) {
		return c
	}
	for _, c := range slices.Backward(record.GetOthers()) {
		if !c.GetLost() && binds(c, t) {
			return c
		}
	}
	return nil
}

// binds reports whether a copy matters to a task: the task has the label skep.stay, or mounts one of its volumes.
func binds(c *skepv1.VolumeCopy, t *api.Task) bool {
	return model.Stays(t.GetServiceAnnotations()) || slices.ContainsFunc(t.GetSpec().GetContainer().GetMounts(), func(m *api.Mount) bool {
		return model.IsLocalVolume(m) &&
			slices.ContainsFunc(c.GetVolumes(), func(v *skepv1.LocalVolume) bool { return v.GetSource() == m.GetSource() })
	})
}
