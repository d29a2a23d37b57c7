package timeline

import (
	"cmp"
	"slices"
	"strings"

	"github.com/docker/go-units"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/jobs"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// record derives the events of Skep's own records.
func (d *deriver) record(old, r *api.Resource) {
	switch either := cmp.Or(r, old); either.GetKind() {
	case model.StackKind:
		was, is := decodeBoth[*skepv1.StackHistory](old, r)
		d.stack(either.GetAnnotations().GetLabels()[history.StackLabel], was, is)
	case model.RolloutKind:
		was, is := decodeBoth[*rollout.Record](old, r)
		d.rollout(d.state.Service(rollout.ServiceOf(either)), was, is)
	case model.JobKind:
		was, is := decodeBoth[*skepv1.JobRecord](old, r)
		d.job(d.state.Service(jobs.ServiceOf(either)), was, is)
	case model.BackupKind:
		d.backup(decodeBoth[*skepv1.BackupStatus](old, r))
	case model.TransferKind:
		d.transfer(decodeBoth[*skepv1.VolumeTransfer](old, r))
	case model.HTTPSCertificateKind:
		d.certificate(decodeBoth[*skepv1.HostCertificate](old, r))
	}
}

func decodeBoth[T proto.Message](old, r *api.Resource) (was, is T) {
	records := store.Collection[T]{Kind: cmp.Or(r, old).GetKind()}
	return records.Decode(old), records.Decode(r)
}

// stack notes a new stack, and a revision that changes several services. Docker's API has no request that deploys a
// stack, so a deployment that changes one service looks like an update of that service.
func (d *deriver) stack(name string, old, h *skepv1.StackHistory) {
	changed := func(record *skepv1.StackHistory) (n int) {
		for _, m := range record.GetMembers() {
			if m.GetChanged() == h.GetNewest() && !m.GetRemoved() {
				n++
			}
		}
		return n
	}
	switch about := (&skepv1.Event{Stack: name, Who: h.GetWho()}); {
	case h == nil:
		d.add(about, "stack-removed", Info, "Stack %s removed", name)
	case h.GetWho() == history.AutomaticRollback:
	case old == nil && changed(h) > 0, h.GetNewest() > 1 && changed(old) < 2 && changed(h) >= 2:
		d.add(about, "stack-deployed", Info, "Stack %s deployed as revision %d", name, h.GetNewest())
	}
}

func (d *deriver) job(service *api.Service, old, record *skepv1.JobRecord) {
	if service == nil {
		return
	}
	name := model.NameOf(service)
	for _, run := range slices.Backward(record.GetRuns()) {
		if slices.ContainsFunc(old.GetRuns(), func(o *skepv1.JobRun) bool {
			return o.GetNumber() == run.GetNumber() && o.GetState() == run.GetState()
		}) {
			continue
		}
		about := aboutService(service.GetSpec().GetAnnotations())
		about.Who = run.GetRequestedBy()
		if run.GetState() == jobs.Succeeded {
			d.add(about, "job-succeeded", Info, "Job %s succeeded", name)
		} else if run.GetState() == jobs.Failed {
			d.add(about, "job-failed", Error, "Job %s failed: %s", name, run.GetReason())
		}
	}
}

func (d *deriver) backup(old, status *skepv1.BackupStatus) {
	last, slot := status.GetLast(), status.GetSlot()
	if last == nil || last.GetNumber() == old.GetLast().GetNumber() {
		return
	}
	about, current := d.aboutNamed(slot.GetService()), volumes.Find(d.state, slot.GetService(), slot.GetSlot()).GetCurrent()
	if list := current.GetVolumes(); len(list) > 0 {
		about.Volume = list[0].GetName()
	}
	what := cmp.Or(volumes.Names(current), slot.GetService())
	if last.GetError() != "" {
		d.add(about, "backup-failed", Error, "Backup of %s failed: %s", what, reason.WithoutOutput(last.GetError(), last.GetOutput()))
	} else {
		d.add(about, "backup-completed", Info, "Backup of %s finished, %s", what, units.HumanSizeWithPrecision(float64(last.GetBytes()), 3))
	}
}

func (d *deriver) transfer(old, t *skepv1.VolumeTransfer) {
	if !transfers.Ended(t) || transfers.Ended(old) || len(t.GetVolumes())+len(t.GetDirectories()) == 0 {
		return
	}
	names := append(transfers.Names(t), transfers.Paths(t)...)
	about, what := d.aboutNamed(transfers.Owner(t)), "Volume "+names[0]
	about.Volume, about.Node = names[0], t.GetTo()
	if len(t.GetDirectories()) > 0 {
		what = "Data in " + strings.Join(names, ", ")
	} else if len(names) > 1 {
		what = "Volumes " + strings.Join(names, ", ")
	}
	verb, where := "moved", " from "+t.GetFrom()+" to "+t.GetTo()
	switch t.GetKind() {
	case skepv1.VolumeTransfer_MOVE:
	case skepv1.VolumeTransfer_RESTORE:
		verb, where = "restored", " on "+t.GetTo()
	case skepv1.VolumeTransfer_REVERT:
		verb, where = "reverted", " to the copy on "+t.GetTo()
	case skepv1.VolumeTransfer_FAILOVER:
		verb, where = "switched", " from "+t.GetFrom()+" to the standby copy on "+t.GetTo()
	}
	switch {
	case t.GetStep() == skepv1.VolumeTransfer_DONE:
		d.add(about, "volume-"+verb, Info, "%s %s%s", what, verb, where)
	case !t.GetCanceled():
		d.add(about, "volume-transfer-failed", Error, "%s could not be %s%s: %s", what, verb, where, t.GetError())
	}
}

func (d *deriver) certificate(old, c *skepv1.HostCertificate) {
	obtained := c.GetCurrent() != nil && !proto.Equal(c.GetCurrent().GetObtained(), old.GetCurrent().GetObtained())
	if !obtained && c.GetFailure().GetCount() <= old.GetFailure().GetCount() {
		return
	}
	about := new(skepv1.Event) // only users without a scope see it if the host has no route
	if service := routes.ServedHostOf(d.state, c.GetHost()).Service; service != "" {
		about = d.aboutNamed(service)
	}
	about.Host = c.GetHost()
	switch {
	case !obtained:
		d.add(about, "certificate-failed", Error, "Certificate for %s could not be obtained: %s", c.GetHost(), c.GetFailure().GetText())
	case old.GetCurrent() == nil:
		d.add(about, "certificate-issued", Info, "Certificate issued for %s", c.GetHost())
	default:
		d.add(about, "certificate-renewed", Info, "Certificate renewed for %s", c.GetHost())
	}
}
