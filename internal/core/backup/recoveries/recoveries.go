// Package recoveries reads and writes the record of a swarm that is recovered from a backup target, and decides which
// tasks that holds. Package recoveryplan makes the record and decides the steps. This package has no state: its
// functions read a snapshot or write to a transaction.
package recoveries

import (
	"cmp"
	"io"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/store"
)

func record() store.Setting[*skepv1.Recovery] {
	return store.Setting[*skepv1.Recovery]{Kind: model.RecoveryKind, Description: "what a recovered swarm still needs"}
}

// Get returns the record, whatever the snapshot's scope, or nil. The caller owns it.
func Get(s *store.Snapshot) *skepv1.Recovery { return record().Get(s.Whole()) }

// Put stores the record.
func Put(tx *store.Tx, random io.Reader, r *skepv1.Recovery) error {
	return record().Put(tx, random, r)
}

// Remove deletes the record, if there is one.
func Remove(tx *store.Tx) error {
	if r, _ := tx.Snapshot().OnlyOf(model.RecoveryKind); r != nil {
		return tx.Remove(model.Resources, r.GetId())
	}
	return nil
}

// Concerns reports whether an event changes the record.
func Concerns(e model.Event) bool {
	r, _ := cmp.Or(e.New, e.Old).(*api.Resource)
	return r.GetKind() == model.RecoveryKind
}

// IsPending reports whether a place is neither back nor given up.
func IsPending(p *skepv1.RecoveryPlace) bool { return p.GetOutcome() == skepv1.RecoveryPlace_PENDING }

// IsDirectory reports whether a place is a directory or a file of a node.
func IsDirectory(p *skepv1.RecoveryPlace) bool { return strings.HasPrefix(p.GetName(), "/") }

// IsDue reports whether an image is to be restored.
func IsDue(i *skepv1.RecoveryImage) bool {
	return i.GetSnapshot() != "" && !i.GetRestored() && i.GetError() == ""
}

// Waiting begins the reason why a task is held.
const Waiting = "waiting for the recovery of "

// Holds returns why a recovery keeps a slot of a service from starting, or "". Slot 0 stands for any.
func Holds(s *store.Snapshot, spec *api.ServiceSpec, slot uint64) string {
	const advice = ": `skep backup restore --from` continues it, and says what it needs"
	r := Get(s)
	if places := Awaited(s, r, spec, slot); len(places) > 0 {
		return Waiting + places[0].GetName() + advice
	}
	if i := ImageOf(r, spec, IsDue); i != nil {
		return Waiting + "its image" + advice
	}
	return ""
}

// ImageOf returns the first image of a spec that the record lists and that matches, or nil.
func ImageOf(r *skepv1.Recovery, spec *api.ServiceSpec, match func(*skepv1.RecoveryImage) bool) *skepv1.RecoveryImage {
	for _, i := range r.GetImages() {
		isNamed := func(ref string) bool { return ref == i.GetName() || strings.HasSuffix(ref, "@"+i.GetDigest()) }
		if match(i) && slices.ContainsFunc(imagespec.ImagesOf(spec.GetTask().GetContainer()), isNamed) {
			return i
		}
	}
	return nil
}

// Awaited returns the places that a slot of a service waits for. Slot 0 stands for any.
func Awaited(s *store.Snapshot, r *skepv1.Recovery, spec *api.ServiceSpec, slot uint64) (list []*skepv1.RecoveryPlace) {
	for _, p := range r.GetPlaces() {
		if IsPending(p) && !model.NodeReady(s.Whole().Node(p.GetNodeId())) && Uses(r, p, spec, slot) {
			list = append(list, p)
		}
	}
	return list
}

// Uses reports whether a slot of a service mounts a place, or a part of it. The service may be newer than the record.
func Uses(r *skepv1.Recovery, p *skepv1.RecoveryPlace, spec *api.ServiceSpec, slot uint64) bool {
	service := spec.GetAnnotations().GetName()
	hasOwnCopy := func(other *skepv1.RecoveryPlace) bool {
		return other.GetName() == p.GetName() && Lists(other, service, slot)
	}
	return slices.ContainsFunc(spec.GetTask().GetContainer().GetMounts(), func(m *api.Mount) bool {
		switch source := m.GetSource(); {
		case IsDirectory(p):
			overlaps := m.GetType() == api.Mount_BIND && hostpath.MayHoldData(source) && hostpath.Overlap(source, p.GetName())
			return overlaps && (Lists(p, service, 0) || !isElsewhere(r, p, service))
		case m.GetType() != api.Mount_VOLUME:
			return false
		case strings.Contains(source, "{{"):
			return Lists(p, service, slot)
		default:
			return source == p.GetName() && (Lists(p, service, slot) || !slices.ContainsFunc(r.GetPlaces(), hasOwnCopy))
		}
	})
}

// isElsewhere reports whether a service had its data only on other nodes than that of a place.
func isElsewhere(r *skepv1.Recovery, p *skepv1.RecoveryPlace, service string) (elsewhere bool) {
	for _, other := range r.GetPlaces() {
		if !Lists(other, service, 0) || other.GetNodeId() == "" {
			continue
		}
		elsewhere = p.GetNodeId() != "" && other.GetNodeId() != p.GetNodeId()
		if !elsewhere {
			return false
		}
	}
	return elsewhere
}

// Lists reports whether a place has a slot of a service. Slot 0 stands for any.
func Lists(p *skepv1.RecoveryPlace, service string, slot uint64) bool {
	return slices.ContainsFunc(p.GetSlots(), func(o *skepv1.Slot) bool {
		return strings.EqualFold(o.GetService(), service) && (slot == 0 || o.GetSlot() == slot)
	})
}

// MarkRestored notes that a transfer has put some volumes and directories in place, also one that a user started.
func MarkRestored(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer, names []string) error {
	r := Get(tx.Snapshot())
	return resolve(tx, random, r, func(p *skepv1.RecoveryPlace) bool {
		isNamesake := func(other *skepv1.RecoveryPlace) bool { return other != p && other.GetName() == p.GetName() }
		isOfSlot := slices.ContainsFunc(t.GetSlots(), func(slot *skepv1.Slot) bool { return Lists(p, slot.GetService(), slot.GetSlot()) })
		isMeant := isOfSlot || len(t.GetSlots()) > 0 && !slices.ContainsFunc(r.GetPlaces(), isNamesake)
		if !slices.Contains(names, p.GetName()) || !isMeant {
			return false
		}
		if p.GetTransferId() != t.GetId() && t.GetTag() == "" { // a user has chosen the backup
			p.Backup = t.GetBackup()
		}
		p.Outcome, p.ToNodeId, p.Error, p.Dump = skepv1.RecoveryPlace_RESTORED, t.GetToNodeId(), "", false
		return true
	})
}

// Release notes that a user has given up the data of a slot.
func Release(tx *store.Tx, random io.Reader, service string, slot uint64) error {
	return resolve(tx, random, Get(tx.Snapshot()), func(p *skepv1.RecoveryPlace) bool {
		isShared := slices.ContainsFunc(p.GetSlots(), func(o *skepv1.Slot) bool { return !strings.EqualFold(o.GetService(), service) })
		isGivenUp := Lists(p, service, slot) && (!isShared || p.GetBackup() == nil && p.GetError() == "")
		if isGivenUp {
			p.Outcome = skepv1.RecoveryPlace_SKIPPED
		}
		return isGivenUp
	})
}

// resolve calls change with each pending place, and stores the record if one of the calls has returned true.
func resolve(tx *store.Tx, random io.Reader, r *skepv1.Recovery, change func(*skepv1.RecoveryPlace) bool) error {
	changed := false
	for _, p := range r.GetPlaces() {
		changed = IsPending(p) && change(p) || changed
	}
	if !changed {
		return nil
	}
	return Put(tx, random, r)
}
