package storage

import (
	"crypto/rand"
	"errors"
	"maps"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/placement"
)

// This file simulates standby copies and failovers, and checks their promises.

// sealedCopy is the complete copy of a standby on its host.
type sealedCopy struct {
	seal   *skepv1.StandbySeal
	writes map[string][]int // by volume
}

// take removes a volume that has failed over. The others stay.
func (c sealedCopy) take(name string) {
	if c.seal != nil {
		c.seal.Volumes = slices.DeleteFunc(c.seal.Volumes, func(v *skepv1.TransferredVolume) bool { return v.GetName() == name })
	}
}

func withStandby(labels map[string]string) map[string]string {
	all := map[string]string{volumespec.StandbyIntervalLabel: "1m"}
	maps.Copy(all, labels)
	return all
}

func (u *user) standbyCommands() map[string]func() error {
	return map[string]func() error{
		"add a standby": func() error {
			return u.edit("add a standby to", func(s *api.ServiceSpec) { s.Annotations.Labels = withStandby(s.GetAnnotations().GetLabels()) })
		},
		"fail over": func() error {
			return u.withSlot(func(slot *skepv1.SlotVolumes) error { return u.failOver(slot, pick(u, false, true, true)) })
		},
		"fault: source of a standby cut off": func() error {
			for _, g := range standby.Groups(u.state.View()) {
				if h := u.host(g.Failover.GetFromNodeId()); g.Current.GetSeal() != nil && g.SourceReady(u.state.View()) {
					u.oracle.note("cut off %s", h.name)
					h.cut = true
					u.setNode(h, func(*api.Node) {})
					return nil
				}
			}
			return errSkipped
		},
	}
}

// stepStandbys does one round of each standby, and deletes the obsolete ones, as control/volumemover does.
func (s *swarm) stepStandbys() error {
	return s.write(func(tx *store.Tx) error {
		var errs []error
		for _, g := range standby.Groups(tx.Snapshot()) {
			if !g.Suspended(tx.Snapshot()) {
				errs = append(errs, s.replicate(tx, g))
			}
		}
		for _, b := range standby.Obsolete(tx.Snapshot(), standby.Groups(tx.Snapshot())) {
			if tx.Snapshot().Node(b.GetNodeId()) == nil || s.confirmsSources(tx.Snapshot(), b.GetSeal().GetVolumes()) {
				s.oracle.checkExpendable(tx.Snapshot(), b)
				errs = append(errs, standby.BeginDeletion(tx, rand.Reader, b.GetId()), transfers.RemoveStandby(tx, b))
				delete(s.sealed, b.GetId())
			}
		}
		return errors.Join(errs...)
	})
}

// confirmsSources reports whether the nodes have the data of some sealed volumes.
func (s *swarm) confirmsSources(view *store.Snapshot, sealed []*skepv1.TransferredVolume) bool {
	return !slices.ContainsFunc(sealed, func(v *skepv1.TransferredVolume) bool {
		c, _ := standby.Source(view, v)
		return !s.host(c.GetNodeId()).has(c.GetName(), c.GetId())
	})
}

// has reports whether a host, which may be nil, has a copy of a volume.
func (h *host) has(name, id string) bool {
	return h != nil && h.disks[name] != nil && h.disks[name].id == id
}

func (s *swarm) replicate(tx *store.Tx, g standby.Group) error {
	if g.Current == nil {
		return standby.Replace(tx, rand.Reader, g, nil)
	}
	fail := func(why error) error {
		return standby.Edit(tx, rand.Reader, g.Current, func(b *skepv1.Standby) { b.Error = why.Error() })
	}
	if g.Refusal != nil {
		return fail(g.Refusal)
	}
	from := s.host(g.Failover.GetFromNodeId())
	made := sealedCopy{&skepv1.StandbySeal{Time: timestamppb.Now(), Volumes: g.Failover.GetVolumes()}, map[string][]int{}}
	for _, v := range g.Failover.GetVolumes() {
		if !from.has(v.GetName(), v.GetOldId()) || from.disks[v.GetName()].locked {
			return fail(errors.New("the data is gone or locked"))
		}
		made.writes[v.GetName()] = slices.Clone(from.disks[v.GetName()].writes)
	}
	switch to, err := s.standbyNode(tx.Snapshot(), g); {
	case err != nil:
		return fail(err)
	case to.GetId() != g.Current.GetNodeId():
		return standby.Replace(tx, rand.Reader, g, to)
	}
	if !s.confirmsSources(tx.Snapshot(), g.Outdated()) {
		return fail(errors.New("the earlier data is gone"))
	}
	s.oracle.checkExpendable(tx.Snapshot(), g.Current)
	s.sealed[g.Current.GetId()] = made
	return standby.Edit(tx, rand.Reader, g.Current, func(b *skepv1.Standby) { b.Seal, b.Error = made.seal, "" })
}

// standbyNode returns the node of a group's standby if that is suitable, and otherwise another.
func (s *swarm) standbyNode(view *store.Snapshot, g standby.Group) (*api.Node, error) {
	var taken []string
	for _, h := range s.hosts {
		if slices.ContainsFunc(transfers.Names(g.Failover), func(name string) bool { return h.disks[name] != nil }) {
			taken = append(taken, h.id)
		}
	}
	scheduler, current := placement.Scheduler(view, view.Tasks()), model.Clone(g.Failover)
	current.ToNodeId = g.Current.GetNodeId()
	if n, err := transfers.Place(view, scheduler, current, taken); err == nil && !slices.Contains(taken, n.GetId()) {
		return n, nil
	}
	return transfers.Place(view, scheduler, g.Failover, taken)
}

// failOver begins a failover. A user who confirms that the node is off has powered it off.
func (u *user) failOver(slot volumes.Slot, nodeIsOff bool) error {
	t, err := transfers.NewFailover(u.state.View(), slot)
	if err != nil {
		return err
	}
	if !transfers.Covers(u.sealed[t.GetStandby().GetId()].seal, t) {
		if !u.restored {
			u.oracle.fail("the state offers a standby copy of %s that its node does not have", volumes.SlotName(slot))
		}
		return errSkipped
	}
	t.NodeIsOff = nodeIsOff
	if err := u.transfer(t); err != nil {
		return err
	}
	if h := u.host(t.GetFrom()); nodeIsOff && h.cut {
		clear(h.containers)
	}
	return nil
}

// failedOver checks that nothing writes to the old copy of a volume, and notes that nothing may start on it.
func (o *oracle) failedOver(t *skepv1.VolumeTransfer, v *skepv1.TransferredVolume) {
	o.superseded[v.GetOldId()] = true
	for _, h := range o.hosts {
		for _, c := range h.users(v.GetName()) {
			if h.has(v.GetName(), v.GetOldId()) && slices.Contains(usesOf(c.task), use{name: v.GetName()}) {
				o.fail("the %s is done while %s writes on %s", transfers.Title(t), slotName(c.task), h.name)
			}
		}
	}
}

// chose notes that a user has chosen the copies of some volumes on a host.
func (o *oracle) chose(h *host, names []string) {
	for _, name := range names {
		o.forget(name)
		o.split[name] = true
		if h.disks[name] != nil {
			delete(o.superseded, h.disks[name].id)
		}
	}
}
