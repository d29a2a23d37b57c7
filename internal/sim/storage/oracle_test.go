package storage

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// oracle checks what tasks find on the nodes' disks, and what status says. Of the volume records it reads only the
// primary slots, which checkSlots checks, and what `skep volume ls` shows.
type oracle struct {
	*swarm

	log      []string
	failures []string
	// last holds, by volume and then by slot, the last write that the slot made while it was protected.
	last map[string]map[string]int
	// wrote holds the last write of each slot, protected or not.
	wrote map[slotUse]int
	// latest holds, by volume, the last write of a protected service, which all that share the volume must see.
	latest map[string]write
	// disposable holds, by write, the service that made it, for as long as that has skep.stay=false.
	disposable map[int]string
	// split are the volumes of which a user has asked for more than one copy, and accepted those that were dismissed.
	split, accepted map[string]bool
	// unknown are the volumes whose records may be missing or outdated, since the state was restored.
	unknown map[string]bool
	// replaced are the IDs of the tasks that got a replacement beside them while their service was not protected.
	replaced map[string]bool
	// superseded are the IDs of the copies that a failover has replaced, until a user assigns them.
	superseded map[string]bool
	// discarded are the writes that a user has deleted or replaced.
	discarded map[int]bool
	// only has, by service, the slot that last wrote as its only replica, as long as scaling must keep that slot.
	only map[string]uint64
	// asked is set once a user has given up data or chosen a copy, which may leave a writer on a node that is cut off.
	asked bool
	// unsaved are the writes that a scheduled backup must store, and overdue counts the checks of late ones.
	unsaved map[slotUse]unsavedWrite
	overdue int
}

type write struct {
	number  int
	service string
	job     bool
}

func newOracle(s *swarm) *oracle {
	return &oracle{
		swarm: s, last: map[string]map[string]int{}, latest: map[string]write{}, split: map[string]bool{}, accepted: map[string]bool{},
		unsaved: map[slotUse]unsavedWrite{}, wrote: map[slotUse]int{}, unknown: map[string]bool{}, replaced: map[string]bool{},
		only: map[string]uint64{}, disposable: map[int]string{}, superseded: map[string]bool{}, discarded: map[int]bool{},
	}
}

func (o *oracle) note(format string, args ...any) {
	o.log = append(o.log, time.Now().Format("04:05.0 ")+fmt.Sprintf(format, args...))
}

func (o *oracle) fail(format string, args ...any) {
	o.note("VIOLATION: "+format, args...)
	o.failures = append(o.failures, fmt.Sprintf(format, args...))
}

// stayLabel returns the label skep.stay of a spec.
func stayLabel(spec *api.ServiceSpec) string {
	return spec.GetAnnotations().GetLabels()[volumespec.StayLabel]
}

// protected applies the manual's rule to a service of a new swarm.
func protected(spec *api.ServiceSpec) bool {
	return stayLabel(spec) == "true" || volumespec.HasSharedVolume(spec.GetTask()) || stayLabel(spec) == "" && slices.ContainsFunc(spec.GetTask().GetContainer().GetMounts(), func(m *api.Mount) bool {
		return !m.GetReadonly() && (model.Replicas(spec) <= 1 || strings.Contains(m.GetSource(), "{{"))
	})
}

func slotName(t *api.Task) string {
	return fmt.Sprint(t.GetServiceAnnotations().GetName(), ".", t.GetSlot())
}

// starts checks the data that a task finds, and lets it write.
func (o *oracle) starts(s *store.Snapshot, h *host, t *api.Task) {
	spec, slot := s.Service(t.GetServiceId()).GetSpec(), slotName(t)
	for _, u := range usesOf(t) {
		d := h.disks[u.name]
		o.note("%s starts on %s with %v, which has %v", slot, h.name, u, d.writes)
		if o.superseded[d.id] {
			o.fail("%s starts on the data from before a failover", slot)
		}
		several := model.Replicas(spec) > 1 && !strings.HasPrefix(u.name, "own") && !isShared(spec, u.name)
		further := several && t.GetSlot() != max(1, volumes.Primary(s, spec.GetAnnotations().GetName()))
		// Constraints keep the writers of different services apart on purpose.
		apart := len(t.GetSpec().GetPlacement().GetConstraints()) > 0 && !u.readOnly && !model.IsJob(spec) &&
			o.latest[u.name].service != spec.GetAnnotations().GetName()
		// After a state restore, only a protected task waits, and only on the nodes that its constraints allow. Of
		// several replicas, any may get it.
		if o.unknown[u.name] && (!protected(spec) || several || len(t.GetSpec().GetPlacement().GetConstraints()) > 0) &&
			!slices.Contains(d.writes, o.latest[u.name].number) {
			o.forget(u.name)
		}
		if own := o.last[u.name][slot]; protected(spec) && own != 0 && !u.readOnly && !slices.Contains(d.writes, own) {
			o.fail("%s starts without its write %d to %s", slot, own, u.name)
		}
		k := slotUse{spec.GetAnnotations().GetName(), u.name, t.GetSlot()}
		if own := o.wrote[k]; own != 0 && !slices.Contains(d.writes, own) && (stayLabel(spec) == "false" || !o.exists(u.name, own)) {
			o.split[u.name] = true // a user has let it leave its own data, or has deleted that. It may only read now
		}
		latest := o.latest[u.name].number
		excused := o.split[u.name] && (!protected(spec) || u.readOnly || !o.joinsDisposable(k, d.writes))
		if !further && !apart && stayLabel(spec) != "false" && !excused && latest != 0 && !slices.Contains(d.writes, latest) {
			o.fail("%s starts without the write %d to the protected volume %s", slot, latest, u.name)
		}
		if !u.readOnly {
			o.split[u.name] = o.split[u.name] || apart && slices.ContainsFunc(o.hosts, func(other *host) bool { return other != h && other.disks[u.name] != nil })
			o.checkWriters(s, h, t, u.name)
			if slots := slotsOf(s, t.GetServiceId()); model.Replicas(spec) == 1 && keepsSlot(spec) && len(slots) == 1 && slots[t.GetSlot()] &&
				proto.Equal(t.GetSpec(), spec.GetTask()) {
				o.only[k.service] = t.GetSlot()
			}
			o.writes(spec, slot, h, u.name, further)
			o.wrote[k] = o.serial
			if k.scheduled(s) {
				o.unsaved[k] = unsavedWrite{number: o.serial, at: o.clock()}
			}
		}
	}
}

// joinsDisposable reports whether a new writer gets only disposable writes, although the protected data exists.
// The data of a job does not count, because jobs only follow services.
func (o *oracle) joinsDisposable(k slotUse, writes []int) bool {
	latest := o.latest[k.volume]
	return !o.asked && o.wrote[k] == 0 && len(writes) > 0 && !latest.job && o.exists(k.volume, latest.number) &&
		!slices.ContainsFunc(writes, func(w int) bool { return o.disposable[w] == "" })
}

// keepsSlot reports whether a replicated service would be protected with one replica.
func keepsSlot(spec *api.ServiceSpec) bool {
	return spec.GetReplicated() != nil && protected(&api.ServiceSpec{Annotations: spec.GetAnnotations(), Task: spec.GetTask()})
}

// slotsOf returns the slots of a service that scaling has not removed.
func slotsOf(s *store.Snapshot, serviceID string) map[uint64]bool {
	slots := map[uint64]bool{}
	for t := range s.TasksByService(serviceID) {
		if t.GetDesiredState() != api.TaskState_REMOVE {
			slots[t.GetSlot()] = true
		}
	}
	return slots
}

// checkSlots checks that no other slot has taken the place of a service's only replica.
func (o *oracle) checkSlots() {
	s := o.state.View()
	for name, only := range o.only {
		if slots := slotsOf(s, s.IDByName(model.Services, name)); len(slots) > 0 && !slots[only] {
			o.fail("%s has the slots %v, but its data is in slot %d", name, slices.Sorted(maps.Keys(slots)), only)
		}
	}
}

// exists reports whether any copy of a volume has a write.
func (o *oracle) exists(name string, write int) bool {
	return slices.ContainsFunc(o.hosts, func(h *host) bool { return h.disks[name] != nil && slices.Contains(h.disks[name].writes, write) })
}

// writes lets a slot write to a volume of a host.
func (o *oracle) writes(spec *api.ServiceSpec, slot string, h *host, name string, further bool) {
	d := h.disks[name]
	for _, other := range o.hosts {
		if c := other.disks[name]; c != nil && slices.ContainsFunc(c.writes, func(w int) bool { return !slices.Contains(d.writes, w) }) && !c.locked {
			o.split[name] = true
		}
	}
	d.writes = append(d.writes, o.next())
	if len(d.writes) == 1 {
		h.changed()
	}
	if stayLabel(spec) == "false" {
		o.disposable[o.serial] = spec.GetAnnotations().GetName()
	}
	if o.last[name] == nil {
		o.last[name] = map[string]int{}
	}
	if delete(o.last[name], slot); protected(spec) {
		o.last[name][slot] = o.serial
		if !further {
			o.latest[name], o.unknown[name] = write{o.serial, spec.GetAnnotations().GetName(), model.IsJob(spec)}, false
		}
	}
}

// checkWriters checks that no other task of a slot, and none of a removed service, still writes to a volume.
func (o *oracle) checkWriters(s *store.Snapshot, h *host, t *api.Task, name string) {
	for _, other := range o.hosts {
		for _, c := range other.users(name) {
			switch {
			case !slices.Contains(usesOf(c.task), use{name: name}):
			case other == h && slotName(c.task) == slotName(t):
				o.fail("%s starts beside its predecessor", slotName(t))
			case other == h && s.Service(c.task.GetServiceId()) == nil && c.task.GetServiceAnnotations().GetName() != t.GetServiceAnnotations().GetName():
				o.fail("%s starts beside %s, which was removed", slotName(t), slotName(c.task))
			case slotName(c.task) != slotName(t), o.replaced[c.task.GetId()]:
			case !protected(s.Service(t.GetServiceId()).GetSpec()):
				o.replaced[c.task.GetId()] = true
			case o.last[name][slotName(t)] != 0 && !o.asked:
				o.fail("%s starts on %s while it runs on %s", slotName(t), h.name, other.name)
			}
		}
	}
}

// forget notes that a user has given up the data of a volume, or chosen a copy.
func (o *oracle) forget(name string) {
	delete(o.last, name)
	delete(o.latest, name)
	maps.DeleteFunc(o.only, func(service string, slot uint64) bool { return o.wrote[slotUse{service, name, slot}] != 0 })
	maps.DeleteFunc(o.unsaved, func(k slotUse, _ unsavedWrite) bool { return k.volume == name })
	o.asked = true
}

// giveUp notes that the swarm does not wait for the volumes of a host.
func (o *oracle) giveUp(h *host) {
	for name := range h.disks {
		o.forget(name)
		o.split[name] = true
	}
}

// restored notes that a volume has been replaced by a backup, which is the data that its users must see from now on.
func (o *oracle) restored(t *skepv1.VolumeTransfer, name string, writes []int) {
	slot := t.GetSlots()[0]
	primary := slot.GetSlot() == max(1, volumes.Primary(o.state.View(), slot.GetService()))
	if o.forget(name); len(writes) > 0 && primary && protected(volumes.Service(o.state.View(), slot).GetSpec()) {
		o.latest[name] = write{number: writes[len(writes)-1], service: slot.GetService()}
	}
}

// specChanged notes that some data may have lost its protection.
func (o *oracle) specChanged() {
	s := o.state.View()
	maps.DeleteFunc(o.unsaved, func(k slotUse, _ unsavedWrite) bool { return !k.scheduled(s) })
	maps.DeleteFunc(o.disposable, func(_ int, name string) bool {
		service := s.Service(s.IDByName(model.Services, name))
		return service != nil && stayLabel(service.GetSpec()) != "false"
	})
	for name := range o.only {
		if service := s.Service(s.IDByName(model.Services, name)); service != nil && !keepsSlot(service.GetSpec()) {
			delete(o.only, name)
		}
	}
	for name, w := range o.latest {
		if service := s.Service(s.IDByName(model.Services, w.service)); service != nil && !protected(service.GetSpec()) {
			delete(o.latest, name)
		}
	}
	for _, slots := range o.last {
		for slot := range slots {
			name, _, _ := strings.Cut(slot, ".")
			if service := s.Service(s.IDByName(model.Services, name)); service != nil && !protected(service.GetSpec()) {
				delete(slots, slot)
			}
		}
	}
}

// status returns the texts of all problems and notes.
func (o *oracle) status() string {
	overview := health.Evaluate(health.Input{State: o.state.View()}, time.Now())
	texts := overview.GetProblems()
	for _, note := range overview.GetNotes() {
		if note.GetCode() != problemcode.NotBackedUp { // it names most volumes, and would hide a missing report about one
			texts = append(texts, note.GetText())
		}
	}
	return strings.Join(texts, "\n")
}

// problems returns the texts of all problems.
func (o *oracle) problems() string {
	return strings.Join(health.Evaluate(health.Input{State: o.state.View()}, time.Now()).GetProblems(), "\n")
}

// omission describes a volume that status does not name although running tasks use different copies of it, one of them to
// write. It returns "" if there is none.
func (o *oracle) omission() string {
	s := o.state.View()
	used, written := map[string]map[*host]bool{}, map[string]bool{}
	for _, h := range o.hosts {
		for _, c := range h.containers {
			service := s.Service(c.task.GetServiceId())
			for _, u := range usesOf(c.task) {
				// A task of an earlier spec is about to be replaced, and so is one of two readers in a slot whose node has returned.
				if !h.cut && c.running && !c.stopping && proto.Equal(c.task.GetSpec(), service.GetSpec().GetTask()) &&
					(!u.readOnly || len(volumes.Wanted(s, &skepv1.Slot{Service: model.NameOf(service), Slot: c.task.GetSlot()})) < 2) {
					if used[u.name] == nil {
						used[u.name] = map[*host]bool{}
					}
					used[u.name][h], written[u.name] = true, written[u.name] || !u.readOnly
				}
			}
		}
	}
	for name, hosts := range used {
		if len(hosts) > 1 && written[name] && !o.accepted[name] && !o.isLabeledSeparate(name) {
			if status := o.status(); !strings.Contains(status, "volume "+name) {
				return fmt.Sprintf("tasks use %d copies of %s, and status says:\n%s", len(hosts), name, status)
			}
		}
	}
	return ""
}
