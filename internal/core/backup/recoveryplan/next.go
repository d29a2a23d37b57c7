package recoveryplan

import (
	"crypto/sha256"
	"fmt"
	"io"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/placement"
)

// This file decides what is restored next, and on which node.

// Restore is the restore of the places of a group.
type Restore struct {
	Places []*skepv1.RecoveryPlace
	// group are all places that must be on one node with these.
	group []*skepv1.RecoveryPlace
}

// Next returns the restores that can begin.
func Next(s *store.Snapshot, r *skepv1.Recovery) (list []Restore) {
	for _, group := range groups(s, r) {
		places := slices.DeleteFunc(slices.Clone(group), func(p *skepv1.RecoveryPlace) bool { return !isRestorable(s, p) })
		if len(places) > 0 && !slices.ContainsFunc(group, func(p *skepv1.RecoveryPlace) bool { return hasFailed(p) || Running(s, p) != nil }) {
			list = append(list, Restore{places, group})
		}
	}
	return list
}

func hasFailed(p *skepv1.RecoveryPlace) bool { return recoveries.IsPending(p) && p.GetError() != "" }

// Order returns the order for a restore on a node. A directory that services only read is kept if the node has it.
func (n Restore) Order(s *store.Snapshot, to *api.Node) restores.Order {
	o, sum := restores.Order{Slots: liveSlots(s, n.Places), Node: to.GetId()}, sha256.New()
	for _, p := range n.Places {
		o.Places = append(o.Places, restores.Place{Name: p.GetName(), Backup: p.GetBackup(), IfEmpty: isKeepable(p)})
		_, _ = fmt.Fprintln(sum, Key(p)) // a hash does not fail
	}
	o.Tag = fmt.Sprintf("recovery/%x", sum.Sum(nil)[:12])
	return o
}

func isKeepable(p *skepv1.RecoveryPlace) bool { return recoveries.IsDirectory(p) && p.GetReadOnly() }

// IsKeepable reports whether all places of a restore are kept if the node has them.
func (n Restore) IsKeepable() bool {
	return !slices.ContainsFunc(n.Places, func(p *skepv1.RecoveryPlace) bool { return !isKeepable(p) })
}

// Running returns the restore of a place that has not ended, or nil.
func Running(s *store.Snapshot, p *skepv1.RecoveryPlace) *skepv1.VolumeTransfer {
	if t := transferOf(s, p); t != nil && !transfers.Ended(t) {
		return t
	}
	return nil
}

func transferOf(s *store.Snapshot, p *skepv1.RecoveryPlace) *skepv1.VolumeTransfer {
	if p.GetTransferId() == "" || !recoveries.IsPending(p) {
		return nil
	}
	for _, t := range transfers.List(s) {
		if t.GetId() == p.GetTransferId() {
			return t
		}
	}
	return nil
}

// isRestorable reports whether a place is lost and needed, and has a backup that has not failed.
func isRestorable(s *store.Snapshot, p *skepv1.RecoveryPlace) bool {
	isLost := recoveries.IsPending(p) && s.Node(p.GetNodeId()) == nil
	return isLost && HasFiles(p) && p.GetError() == "" && len(liveSlots(s, []*skepv1.RecoveryPlace{p})) > 0
}

// liveSlots returns the slots of some places whose services exist.
func liveSlots(s *store.Snapshot, places []*skepv1.RecoveryPlace) (slots []*skepv1.Slot) {
	for _, p := range places {
		for _, slot := range p.GetSlots() {
			isListed := slices.ContainsFunc(slots, func(o *skepv1.Slot) bool { return volumes.SlotName(o) == volumes.SlotName(slot) })
			if !isListed && volumes.Service(s, slot) != nil {
				slots = append(slots, slot)
			}
		}
	}
	return slots
}

// groups divides the places into those that must be on one node.
func groups(s *store.Snapshot, r *skepv1.Recovery) (list [][]*skepv1.RecoveryPlace) {
	imported := map[*skepv1.RecoveryPlace]string{}
	for _, p := range r.GetPlaces() {
		if first := p.GetSlots()[0]; adoptedspec.Node(volumes.Service(s, first).GetSpec()) != "" {
			imported[p] = stackOf(s, first)
		}
		isLinked := func(o *skepv1.RecoveryPlace) bool {
			sharesSlot := slices.ContainsFunc(p.GetSlots(), func(slot *skepv1.Slot) bool {
				return recoveries.Lists(o, slot.GetService(), slot.GetSlot())
			})
			overlaps := recoveries.IsDirectory(p) && recoveries.IsDirectory(o) && hostpath.Overlap(p.GetName(), o.GetName())
			wereTogether := p.GetNodeId() == o.GetNodeId() || p.GetNodeId() == "" || o.GetNodeId() == ""
			return sharesSlot || wereTogether && (overlaps || imported[p] != "" && imported[p] == imported[o])
		}
		var merged []*skepv1.RecoveryPlace
		list = slices.DeleteFunc(list, func(group []*skepv1.RecoveryPlace) bool {
			joins := slices.ContainsFunc(group, isLinked)
			if joins {
				merged = append(merged, group...)
			}
			return joins
		})
		list = append(list, append(merged, p))
	}
	return list
}

// Node returns the node for a restore: that which has a place of its group, or else one that accepts the tasks of the
// whole group. It prefers a node with the name of the lost one.
func (n Restore) Node(s *store.Snapshot, r *skepv1.Recovery) (*api.Node, error) {
	var avoid []string
	for _, p := range r.GetPlaces() {
		to, isInGroup := s.Node(p.GetToNodeId()), slices.Contains(n.group, p)
		isNamesake := slices.ContainsFunc(n.group, func(o *skepv1.RecoveryPlace) bool { return o.GetName() == p.GetName() })
		if to != nil && isInGroup {
			return to, nil
		} else if to != nil && isNamesake {
			avoid = append(avoid, to.GetId())
		}
	}
	place := func(nodeID string) (*api.Node, error) {
		t := &skepv1.VolumeTransfer{Id: "recovery", Kind: skepv1.VolumeTransfer_RESTORE, Slots: liveSlots(s, n.group), ToNodeId: nodeID}
		return transfers.Place(s, placement.Scheduler(s, s.Tasks()), t, avoid)
	}
	// "" is the scheduler's choice. transfers.Place makes none for the directories of an imported service.
	candidates := []string{readyNodeNamed(s, n.Places[0].GetHostname()).GetId(), ""}
	for node := range s.Nodes() {
		candidates = append(candidates, node.GetId())
	}
	var refusal error
	for _, id := range slices.DeleteFunc(candidates, func(id string) bool { return slices.Contains(avoid, id) }) {
		to, err := place(id)
		if err == nil {
			return to, nil
		} else if id == "" {
			refusal = err
		}
	}
	return nil, refusal
}

func readyNodeNamed(s *store.Snapshot, hostname string) *api.Node {
	for n := range s.NodesByHostname(hostname) {
		if model.NodeReady(n) {
			return n
		}
	}
	return nil
}

// Prepare removes what ties the slots of a restore to their lost node, apart from the volumes that will be restored. The
// record holds them meanwhile.
func (n Restore) Prepare(tx *store.Tx, random io.Reader, r *skepv1.Recovery) error {
	for _, slot := range liveSlots(tx.Snapshot(), n.group) {
		c := volumes.Find(tx.Snapshot(), slot.GetService(), slot.GetSlot()).GetCurrent()
		for _, v := range c.GetVolumes() {
			returns := slices.ContainsFunc(r.GetPlaces(), func(p *skepv1.RecoveryPlace) bool {
				return p.GetName() == v.GetName() && recoveries.IsPending(p) && HasFiles(p)
			})
			if returns || tx.Snapshot().Node(c.GetNodeId()) != nil {
				continue
			}
			if err := volumes.ForgetCopy(tx, random, v.GetName(), c.GetNodeId()); err != nil {
				return err
			}
		}
		if err := forgetDirectories(tx, random, slot.GetService()); err != nil {
			return err
		}
	}
	return nil
}

// forgetDirectories forgets on which lost node a service has used its directories, and the swarm has created them.
func forgetDirectories(tx *store.Tx, random io.Reader, service string) error {
	if last, _ := hostdirs.LastNode(tx.Snapshot(), service); tx.Snapshot().Node(last) != nil {
		return nil
	}
	return hostdirs.Release(tx, random, service, "", func(string) bool { return false })
}

// Started records the transfer of a restore on a node. If that is nil, the node has all the places already.
func (n Restore) Started(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer, to *api.Node) error {
	r := recoveries.Get(tx.Snapshot())
	for _, p := range r.GetPlaces() {
		if !recoveries.IsPending(p) || !slices.ContainsFunc(n.Places, func(o *skepv1.RecoveryPlace) bool { return Key(o) == Key(p) }) {
			continue
		}
		p.TransferId, p.ToNodeId = t.GetId(), to.GetId()
		if isKeepable(p) && !slices.Contains(transfers.Paths(t), p.GetName()) {
			p.Outcome = skepv1.RecoveryPlace_KEPT
		}
	}
	return recoveries.Put(tx, random, r)
}

// Key identifies a place in its record.
func Key(p *skepv1.RecoveryPlace) string { return p.GetNodeId() + ":" + p.GetName() }
