package volumes

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/store"
)

// Resolve returns the record that a user means by the name of a volume, by SERVICE or by SERVICE.SLOT. SERVICE means its
// only replica, or the first of those that share their volumes. A volume means its home; of the slots there, it prefers
// one with backups. The error is of kind NotFound if nothing has the name.
func Resolve(s *store.Snapshot, name string) (*skepv1.SlotVolumes, error) {
	if name == "" {
		return nil, model.Errorf(model.Invalid, "no volume was named: `skep volume ls` lists them")
	}
	all := List(s, "")
	matching := func(match func(*skepv1.SlotVolumes) bool) []*skepv1.SlotVolumes {
		return slices.DeleteFunc(slices.Clone(all), func(r *skepv1.SlotVolumes) bool { return !match(r) })
	}
	slots := matching(func(r *skepv1.SlotVolumes) bool {
		return strings.EqualFold(r.GetService(), name) || strings.EqualFold(SlotName(r), name)
	})
	if len(slots) == 1 {
		return slots[0], nil
	}
	remaining := slices.DeleteFunc(slices.Clone(slots), func(r *skepv1.SlotVolumes) bool { return ScaledDown(s, r) })
	if len(remaining) == 1 {
		return remaining[0], nil
	}
	if len(slots) > 0 && SharesAll(Service(s, slots[0]).GetSpec()) {
		return Replicas(s, slots[0].GetService())[0], nil
	}
	consumers := matching(func(r *skepv1.SlotVolumes) bool { return Has(r.GetCurrent(), name) })
	switch {
	case len(slots) > 0:
		return nil, model.Errorf(model.Invalid, "service %s has %d slots with volumes: name one as %[1]s.SLOT, and repeat the command "+
			"for the others, which have their own data. `skep volume ls %[1]s` lists them", name, len(slots))
	case len(consumers) == 0:
		return nil, model.Errorf(model.NotFound, "no replica of a service has used a local volume named %q, and no such service has one: "+
			"`skep volume ls` lists them. Volumes with a driver and cluster volumes are not moved or backed up", name)
	}
	rs := open(s)
	r := rs.get(name)
	if home := homeOf(r); home != nil {
		consumers = slices.DeleteFunc(consumers, func(slot *skepv1.SlotVolumes) bool { return slot.GetCurrent().GetNodeId() != home.GetNodeId() })
	}
	if len(consumers) == 0 {
		return nil, model.Errorf(model.NotFound, "no replica that you can see uses volume %s on node %s, which has its data: "+
			"name a replica instead, as SERVICE.SLOT. `skep volume ls` lists them", name, homeOf(r).GetHostname())
	}
	best := consumers[0]
	for _, slot := range consumers {
		if slot.GetCurrent().GetNodeId() != best.GetCurrent().GetNodeId() {
			return nil, model.Errorf(model.Invalid, "nodes %s and %s each have a volume named %s: name its replica instead, %s or %s",
				best.GetCurrent().GetHostname(), slot.GetCurrent().GetHostname(), name, SlotName(best), SlotName(slot))
		}
		if rs.standsFor(r, slot) > rs.standsFor(r, best) {
			best = slot
		}
	}
	return best, nil
}

// standsFor scores how well one of the slots on a copy represents it in moves and backups. They all have the same data.
func (rs *recordSet) standsFor(r *record, slot Slot) (score int) {
	u, spec := consumerOf(r, slot), Service(rs.s, slot).GetSpec()
	for _, counts := range []bool{
		u != nil && rs.isServiceWriter(u) && !rs.isRemovedSlot(u),
		volumespec.HasBackupSchedule(spec.GetAnnotations()),
		spec.GetReplicated() != nil,
		rs.position(slot) <= 1,
	} {
		score *= 2
		if counts {
			score++
		}
	}
	return score
}

// SlotNamed reads SERVICE or SERVICE.SLOT. The slot defaults to 1.
func SlotNamed(name string) (*skepv1.Slot, error) {
	service, text, hasSlot := strings.Cut(strings.ToLower(name), ".")
	slot, err := strconv.ParseUint(text, 10, 32)
	if !hasSlot {
		slot, err = 1, nil
	}
	isName := service != "" && len(service) <= 63 && strings.Trim(service, "abcdefghijklmnopqrstuvwxyz0123456789_-") == ""
	if err != nil || !isName {
		return nil, model.Errorf(model.Invalid, "%q is neither a volume that the swarm knows, nor SERVICE or SERVICE.SLOT", name)
	}
	return &skepv1.Slot{Service: service, Slot: slot}, nil
}

// NodeNamed finds a node by id or host name. Of several with the name it takes the one that is not down: a host that
// has joined again has two entries.
func NodeNamed(s *store.Snapshot, name string) (*api.Node, error) {
	if n := s.Node(name); n != nil {
		return n, nil
	}
	all := slices.Collect(s.NodesByHostname(name))
	up := slices.DeleteFunc(slices.Clone(all), func(n *api.Node) bool { return n.GetStatus().GetState() == api.NodeStatus_DOWN })
	switch {
	case len(all) == 0:
		return nil, model.Errorf(model.NotFound, "node %q not found: `skep nodes` lists the nodes", name)
	case len(all) == 1:
		return all[0], nil
	case len(up) == 1:
		return up[0], nil
	}
	ids := make([]string, len(all))
	for i, n := range all {
		ids[i] = n.GetId()
	}
	return nil, model.Errorf(model.Invalid, "%d nodes have the host name %s: use one of the ids %s", len(all), name, strings.Join(ids, ", "))
}

var validName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]{1,254}$`)

// CheckName checks the name of a local volume.
func CheckName(name string) error {
	if !validName.MatchString(name) {
		return model.Errorf(model.Invalid, "%.80q is not the name of a volume: use 2 to 255 letters, digits and _.-", name)
	}
	return nil
}
