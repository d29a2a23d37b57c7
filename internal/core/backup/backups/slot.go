package backups

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Slot is what the backups of one series store, and how.
type Slot struct {
	Service *api.Service
	// Record is that of the slot in which its commands run. If the slot has no volumes, it only names the node.
	Record *skepv1.SlotVolumes
	// HasLabels is set if the labels of Service configure the backups, and not only the defaults of --all.
	HasLabels bool
	// Members are the slots whose data it has.
	Members []*skepv1.Slot
	Volumes []*skepv1.LocalVolume
	// Places are the directories, and the volumes that no label has asked for. Only an Inventory knows them.
	Places []*skepv1.PlaceOrder

	// Unguarded are the volumes that may shrink, because they are those of an image's VOLUME.
	Unguarded []string

	// Status is nil until the leader has stored one.
	Status *skepv1.BackupStatus
	// Labels are the source of Config.
	Labels map[string]string
	Config Config
	// PauseLimit is 0 if a label has asked for the pause.
	PauseLimit time.Duration
	Target     *skepv1.BackupTarget
	// Err is why Config or Target is not set.
	Err error
	// Task is the newest task of the slot that has started, which a restore test is confined like; nil if there is none.
	Task *api.Task
	// Surplus is the result of the function of that name.
	Surplus bool
	// Doubt says why its data may be outdated or partly restored. A backup of it would pass for the newest data.
	Doubt string

	series Series
	// isShadowed is set for the files beside a dump, because the slot's name selects the dump.
	isShadowed bool
}

// Series returns the series of its backups.
func (s Slot) Series() Series { return s.series }

// NodeID returns the ID of the node with its data.
func (s Slot) NodeID() string { return s.Record.GetCurrent().GetNodeId() }

// Names returns the names of its volumes, and the paths of its directories.
func (s Slot) Names() (names []string) {
	for _, v := range s.Volumes {
		names = append(names, v.GetName())
	}
	for _, p := range s.Places {
		if IsDirectory(p.GetName()) {
			names = append(names, p.GetName())
		}
	}
	return names
}

// Name returns what selects its backups in a command.
func (s Slot) Name() string {
	if s.isShadowed {
		return s.Names()[0]
	}
	return volumes.SlotName(s.Record)
}

// Slots returns the slots of a service whose volumes its own labels back up. Of those that share all their volumes, the
// first stands for the rest.
func Slots(s *store.Snapshot, service *api.Service) []Slot {
	if !HasOwn(s, service) {
		return nil
	}
	var list []Slot
	records, sharesAll := volumes.List(s, model.NameOf(service)), volumes.SharesAll(service.GetSpec())
	if sharesAll {
		records = volumes.Replicas(s, model.NameOf(service))
	}
	for _, record := range records {
		isCovered := sharesAll && slices.ContainsFunc(list, func(o Slot) bool { return o.NodeID() == record.GetCurrent().GetNodeId() })
		if isCovered {
			continue
		}
		if slot := newSlot(s, service, record); len(slot.Volumes) > 0 {
			list = append(list, slot)
		}
	}
	return list
}

// EffectiveLabels returns the labels that configure the backups of a service, with the default schedule of --all.
func EffectiveLabels(all map[string]string) map[string]string {
	labels := Labels(all)
	delete(labels, IncludeLabel)
	delete(labels, ExcludeLabel)
	if labels[volumespec.BackupLabel] == "" {
		labels[volumespec.BackupLabel] = defaultSchedule
	}
	return labels
}

// newSlot returns the backups that the labels of a service configure for one of its slots.
func newSlot(s *store.Snapshot, service *api.Service, record *skepv1.SlotVolumes) Slot {
	c := selectionOf(service.GetSpec(), nil)
	slot := Slot{
		Service: service, Record: record, Members: []*skepv1.Slot{volumes.SlotOf(record)}, Status: Status(s, record),
		Labels: EffectiveLabels(c.labels), Surplus: volumes.Surplus(s, record), Doubt: volumes.Doubt(s, record),
		HasLabels: true, series: OwnSeries(record),
	}
	slot.Volumes = slices.DeleteFunc(Volumes(slot), func(v *skepv1.LocalVolume) bool { return c.excludes(v.GetSource()) })
	if !Labeled(service) && c.labels[ModeLabel] == "" {
		slot.PauseLimit = DefaultPauseLimit
	}
	if started := slices.DeleteFunc(volumes.Tasks(s, record), func(t *api.Task) bool { return !model.Started(t) }); len(started) > 0 {
		slot.Task = slices.MaxFunc(started, created)
	}
	slot.Config, slot.Err = ParseConfig(slot.Labels)
	if slot.Err == nil {
		slot.Target, slot.Err = TargetOf(s, service, slot.Status)
	}
	return slot
}
