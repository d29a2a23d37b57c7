package standby

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Group is a set of volumes that are copied at one instant, and fail over together.
type Group struct {
	Config

	// Failover has the slots, the volumes and their node.
	Failover *skepv1.VolumeTransfer
	// Current is the standby that rounds update, or nil.
	Current *skepv1.Standby
	// Newest is the standby that a failover would use, or nil.
	Newest *skepv1.Standby
	// Refusal is why the volumes cannot be copied, or nil.
	Refusal error
}

// Slot returns the slot after which the group is named. Its service has the label.
func (g Group) Slot() *skepv1.Slot { return g.Failover.GetSlots()[0] }

// Groups returns the groups of the services that have the label, within a snapshot's scope.
func Groups(s *store.Snapshot) []Group {
	services := s.ServicesWithLabel(volumespec.StandbyIntervalLabel)
	if len(services) == 0 {
		return nil
	}
	slices.SortFunc(services, func(a, b *api.Service) int { return cmp.Compare(model.NameOf(a), model.NameOf(b)) })
	var groups []Group
	records, gatherer := transfers.Standbys(s.Whole()), transfers.NewGatherer(s)
	for _, service := range services {
		config, _ := ConfigOf(service.GetSpec().GetAnnotations().GetLabels()) // zero for a label that predates its check
		for _, slot := range volumes.Replicas(s, model.NameOf(service)) {
			if config.Interval == 0 || len(slot.GetCurrent().GetVolumes()) == 0 || volumes.Surplus(s, slot) {
				continue
			}
			if i := slices.IndexFunc(groups, func(g Group) bool { return transfers.Involves(g.Failover, slot) }); i >= 0 {
				groups[i].Config = Config{Interval: min(groups[i].Interval, config.Interval), Pause: min(groups[i].Pause, config.Pause)}
			} else {
				groups = append(groups, newGroup(s, gatherer, slot, config, records))
			}
		}
	}
	for i, g := range groups { // after a group has split, the next round of one part would drop the volumes of the other
		if slices.ContainsFunc(groups, func(other Group) bool { return other.dependsOn(g.Current) }) {
			groups[i].Current = nil
		}
	}
	return groups
}

// Outdated returns the sealed volumes of the current standby that the next round drops.
func (g Group) Outdated() []*skepv1.TransferredVolume {
	return slices.DeleteFunc(slices.Clone(g.Current.GetSeal().GetVolumes()), func(v *skepv1.TransferredVolume) bool { return !g.lacks(v) })
}

// lacks reports whether a sealed volume is a copy of other data than the group's, so that a round does not renew it.
func (g Group) lacks(sealed *skepv1.TransferredVolume) bool {
	return transfers.CopyOf(g.Failover.GetVolumes(), sealed) == nil
}

// endangers reports whether a round of the group would overwrite a last copy in a standby.
func (g Group) endangers(s *store.Snapshot, b *skepv1.Standby) bool {
	return g.Refusal == nil && slices.ContainsFunc(LastCopies(s, b), g.lacks)
}

// dependsOn reports whether a standby, which may be nil, has a copy of the group while its current one has none.
func (g Group) dependsOn(b *skepv1.Standby) bool {
	return transfers.Covers(b.GetSeal(), g.Failover) && !transfers.Covers(g.Current.GetSeal(), g.Failover)
}

func newGroup(s *store.Snapshot, gatherer *transfers.Gatherer, slot *skepv1.SlotVolumes, config Config, records []*skepv1.Standby) Group {
	g := Group{Config: config, Failover: transfers.FailoverOf(slot)}
	g.Refusal = gatherer.Gather(g.Failover)
	if g.Refusal == nil {
		g.Refusal = checkIdentity(s, g.Failover)
	}
	g.Newest = transfers.NewestAmong(s, records, g.Failover)
	for _, b := range records {
		isOwn := b.GetState() == skepv1.Standby_CURRENT && transfers.Involves(g.Failover, b.GetSlot())
		if g.Current == nil && isOwn && !g.endangers(s, b) {
			g.Current = b
		}
	}
	return g
}

// checkIdentity returns an error unless it is certain which data the slots use. A round would otherwise replace a good
// copy with outdated data.
func checkIdentity(s *store.Snapshot, t *skepv1.VolumeTransfer) error {
	for _, slot := range t.GetSlots() {
		if why := volumes.Doubt(s, slot); why != "" {
			return model.Errorf(model.Precondition, "%s", why)
		}
	}
	for _, v := range t.GetVolumes() {
		if v.GetOldId() == "" {
			return model.Errorf(model.Unavailable, "node %s has not reported volume %s yet", t.GetFrom(), v.GetName())
		}
	}
	return nil
}

// Failure returns why the last round has failed, or "". It names nothing outside the snapshot's scope.
func (g Group) Failure(s *store.Snapshot) string {
	isHidden := func(slot *skepv1.Slot) bool { return transfers.Record(s, slot) == nil }
	if g.Current.GetError() != "" && slices.ContainsFunc(g.Failover.GetSlots(), isHidden) {
		return "a service outside your scope shares its volumes: an admin can see the cause"
	}
	return g.Current.GetError()
}

// SourceReady reports whether the node of the group's volumes is reachable.
func (g Group) SourceReady(s *store.Snapshot) bool {
	return model.NodeReady(s.Node(g.Failover.GetFromNodeId()))
}

// Suspended reports whether no round may run: the volumes are unreachable, or a transfer is replacing them.
func (g Group) Suspended(s *store.Snapshot) bool {
	t := transfers.Active(s, g.Slot())
	isSwitching := t != nil && (t.GetStep() != skepv1.VolumeTransfer_COPYING || !transfers.HasSource(t))
	return !g.SourceReady(s) || isSwitching || transfers.StandbyInUse(s, g.Current.GetId())
}

// Refreshed returns the time from which the age of the group's standby counts: that of its newest copy or, without
// one, since when it has been waiting for a round. It is zero if the group has no record yet.
func (g Group) Refreshed() time.Time {
	at := cmp.Or(g.Newest.GetSeal().GetTime(), g.Current.GetSeal().GetTime(), g.Current.GetCreatedAt())
	if at == nil {
		return time.Time{}
	}
	return at.AsTime()
}

// TasksOn returns stand-ins for the tasks that failovers to the current standbys on a node would start.
func TasksOn(s *store.Snapshot, nodeID string) (tasks []*api.Task) {
	isHere := func(b *skepv1.Standby) bool { return b.GetNodeId() == nodeID }
	if !slices.ContainsFunc(transfers.Standbys(s), isHere) { // which is much faster than Groups
		return nil
	}
	for _, g := range Groups(s) {
		if isHere(g.Current) {
			g.Failover.ToNodeId = nodeID
			tasks = append(tasks, transfers.Arriving(s, g.Failover)...)
		}
	}
	return tasks
}
