package backups

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file reports the schedules that have ended while their data is still in use.

// EndWarnings warns of a change of a spec that ends its backups. old is nil for a new service.
func EndWarnings(old, spec *api.ServiceSpec) []string {
	schedule := old.GetAnnotations().GetLabels()[volumespec.BackupLabel]
	if !volumespec.HasBackupSchedule(old.GetAnnotations()) || spec.GetAnnotations().GetLabels()[volumespec.BackupLabel] != "" {
		return nil
	}
	return []string{fmt.Sprintf("service %s loses the label %s=%q, which ends its backups: to keep them, deploy it with that label",
		spec.GetAnnotations().GetName(), volumespec.BackupLabel, schedule)}
}

// Ended is a schedule that no service has any more, although one still mounts its volumes.
type Ended struct {
	// Status is that of the slot that had the schedule.
	Status *skepv1.BackupStatus
	// Service is the name of the service that mounts the volumes now, and Volumes are their names.
	Service string
	Volumes []string
}

// EndedSchedules returns the schedules that have ended, until a user accepts that.
func EndedSchedules(s *store.Snapshot) (list []Ended) {
	if AllTarget(s) != nil { // it continues them
		return nil
	}
	statuses := slices.DeleteFunc(List(s), func(status *skepv1.BackupStatus) bool {
		label := volumes.Service(s, status.GetSlot()).GetSpec().GetAnnotations().GetLabels()[volumespec.BackupLabel]
		return status.GetSchedule() == "" || label != ""
	})
	if len(statuses) == 0 {
		return nil
	}
	all := volumes.List(s, "")
	for _, status := range statuses {
		record := volumes.Find(s, status.GetSlot().GetService(), status.GetSlot().GetSlot())
		if record == nil {
			continue
		}
		users := append([]*skepv1.SlotVolumes{record}, sharers(all, record)...)
		for _, user := range users {
			if names := unscheduled(s, user, users); len(names) > 0 {
				list = append(list, Ended{Status: status, Service: user.GetService(), Volumes: names})
				break
			}
		}
	}
	return list
}

// unscheduled returns the volumes that a slot of an existing service mounts, and that none of some slots backs up.
func unscheduled(s *store.Snapshot, record *skepv1.SlotVolumes, others []*skepv1.SlotVolumes) (names []string) {
	service := volumes.Service(s, record)
	if service == nil || volumes.Surplus(s, record) {
		return nil
	}
	for _, v := range Volumes(Slot{Service: service, Record: record}) {
		backsUp := func(other *skepv1.SlotVolumes) bool {
			return Labeled(volumes.Service(s, other)) && volumes.Has(other.GetCurrent(), v.GetName())
		}
		if !slices.ContainsFunc(others, backsUp) {
			names = append(names, v.GetName())
		}
	}
	return names
}

// AcceptEnd ends the reports of the schedules that the volumes of a service had. Their backups stay known.
func AcceptEnd(tx *store.Tx, random io.Reader, slot volumes.Slot) error {
	for _, ended := range EndedSchedules(tx.Snapshot()) {
		if !strings.EqualFold(ended.Service, slot.GetService()) {
			continue
		}
		ended.Status.Schedule = ""
		if err := Put(tx, random, ended.Status); err != nil {
			return err
		}
	}
	return nil
}
