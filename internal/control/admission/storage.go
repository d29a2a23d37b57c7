package admission

import (
	"cmp"
	"context"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// checkStorage refuses the labels for sharing, moves, standbys and backups of volumes where they cannot work. A fault
// that is already stored blocks no other change.
func checkStorage(ctx context.Context, s *store.Snapshot, old, service *api.Service) error {
	if why := storageFault(s, service); why != "" && !restores(ctx) && (old == nil || why != storageFault(s, old)) {
		return model.Invalidf("service %s: %s", model.NameOf(service), why)
	}
	return nil
}

func storageFault(s *store.Snapshot, service *api.Service) string {
	spec := service.GetSpec()
	labels := spec.GetAnnotations().GetLabels()
	if stays := volumespec.Stays(spec.GetAnnotations()) && volumes.Tracked(spec); labels[volumespec.HostDirsLabel] != "" && !stays {
		return "label " + volumespec.HostDirsLabel + " needs the label " + volumespec.StayLabel +
			"=true and a service that is not global: remove it"
	}
	if why := volumes.CopiesFault(spec); why != "" {
		return why
	}
	if why := beforeDeployFault(s, service); why != "" {
		return why
	}
	if _, err := standby.ConfigOf(labels); err != nil {
		return err.Error()
	}
	switch {
	case volumespec.HasStandby(spec.GetAnnotations()):
		return cmp.Or(backupFault(s, service), placementFault(s, spec, volumespec.StandbyIntervalLabel))
	case labels[volumespec.MoveDataLabel] == "true":
		return cmp.Or(backupFault(s, service), placementFault(s, spec, volumespec.MoveDataLabel))
	default:
		return backupFault(s, service)
	}
}

// beforeDeployFault returns why no deployment could back a service up, although its label asks for that.
func beforeDeployFault(s *store.Snapshot, service *api.Service) string {
	const label = "label " + volumespec.BeforeDeployLabel
	a := service.GetSpec().GetAnnotations()
	labels := a.GetLabels()
	switch {
	case !backups.AsksBeforeDeploy(labels), workload.OneOffOf(a) != "":
		return ""
	case stackname.FromLabel(a) == "":
		return label + " applies only to the services of a stack: remove it"
	case labels[volumespec.BackupLabel] == volumespec.BackupOff, !backups.Labeled(service) && backups.AllTarget(s) == nil:
		return label + " needs backups of the service: set the label " + volumespec.BackupLabel +
			" to a schedule such as \"0 3 * * *\", or add a target with `skep volume target add --all`"
	case len(service.GetSpec().GetTask().GetContainer().GetMounts()) == 0 && labels[volumespec.BackupDumpLabel] == "":
		return label + " belongs on the service that has the data, and this one mounts none: move it to the database"
	default:
		return ""
	}
}

// placementFault returns why a label that needs a protected local volume cannot work.
func placementFault(s *store.Snapshot, spec *api.ServiceSpec, label string) string {
	protected := volumespec.Stays(spec.GetAnnotations()) || volumespec.HasSharedVolume(spec.GetTask()) || volumes.Settings(s).GetProtect()
	switch {
	case spec.GetReplicated() == nil:
		return "label " + label + " applies only to replicated services: remove it"
	case volumespec.OptsOutOfStay(spec.GetAnnotations()) || !protected:
		return "label " + label + " needs the label " + volumespec.StayLabel + "=true, or a task could start elsewhere on an empty volume: add it"
	case !volumespec.HasLocalVolume(spec.GetTask()):
		return "label " + label + " needs a named, writable volume on the node's disk; bind mounts and volumes with a driver do not count"
	default:
		return ""
	}
}

// backupFault returns why the labels for backups cannot work.
func backupFault(s *store.Snapshot, service *api.Service) string {
	spec := service.GetSpec()
	labels, hasAll := backups.Labels(spec.GetAnnotations().GetLabels()), backups.AllTarget(s) != nil
	switch {
	case labels[volumespec.BackupLabel] == volumespec.BackupOff, !backups.Labeled(service) && !backups.HasSettings(labels):
		return ""
	case hasAll:
		labels = backups.EffectiveLabels(labels)
	}
	config, invalid := backups.ParseConfig(labels)
	mayLackVolume := hasAll || labels[backups.IncludeLabel] != "" && config.Mode != backups.Dump
	// The backups of --all also run without protection, and a label that only adjusts them must not need it.
	needsPlacement := !mayLackVolume || backups.Labeled(service) && volumespec.HasLocalVolume(spec.GetTask())
	if why := placementFault(s, spec, volumespec.BackupLabel); why != "" && (needsPlacement || spec.GetReplicated() == nil) {
		return why
	}
	if invalid != nil {
		return invalid.Error()
	}
	if config.Mode == backups.Stop && !volumespec.HasLocalVolume(spec.GetTask()) {
		return "the backup mode stop needs a named, writable volume: use the mode pause, dump or hooks"
	}
	var status *skepv1.BackupStatus
	if slots := backups.Slots(s, service); len(slots) > 0 {
		status = slots[0].Status
	}
	if _, err := backups.TargetOf(s, service, status); err != nil {
		return "label " + volumespec.BackupLabel + ": " + err.Error()
	}
	return ""
}

// checkTargetSecrets refuses the removal of a secret that holds the credentials of a backup target.
func checkTargetSecrets(_ context.Context, s *store.Snapshot, e model.Event) error {
	if e.Table != model.Secrets || e.Kind != model.Remove {
		return nil
	}
	name := model.NameOf(e.Old)
	for _, target := range backups.Targets(s) {
		if strings.EqualFold(target.GetSecret(), name) && s.Whole().IDByName(model.Secrets, name) == "" {
			return model.Invalidf("secret '%s' is in use by the backup target %s: change it with `skep secret rotate`", name, target.GetName())
		}
	}
	return nil
}
