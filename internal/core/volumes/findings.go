package volumes

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file finds the volumes whose data is not where a user may expect it.

// FindingKind is the type of a Finding.
type FindingKind int

// The kinds of findings.
const (
	// Split is a volume of which services use different copies.
	Split FindingKind = iota
	// KeptApart is like Split, for writers whose constraints keep them apart.
	KeptApart
	// Replicated is a volume of which the replicas of a service use different copies.
	Replicated
	// Unused is a copy with data that no service uses, beside a current one.
	Unused
	// Unmounted is a volume that a service has stopped mounting, and that no other uses.
	Unmounted
)

// Finding is a condition that lasts until a user corrects or dismisses it.
type Finding struct {
	Kind   FindingKind
	Volume string
	// Slot is the user that it concerns, and Node the name of the node of its copy.
	Slot *skepv1.Slot
	Node string
	// Other is the user of the other copy, if it has one within the snapshot's scope, and OtherNode the name of its node.
	Other     *skepv1.Slot
	OtherNode string
}

// Findings returns the findings about the users within a snapshot's scope, by volume.
func Findings(s *store.Snapshot) (list []Finding) {
	b := open(s)
	for _, r := range b.all() {
		if isPin(r.GetName()) || (mount{name: r.GetName()}).perNode() {
			continue
		}
		for _, f := range slices.Concat(b.splits(r), b.unused(r)) {
			if f.Other != nil && !sees(s, f.Other) {
				f.Other = nil
			}
			if sees(s, f.Slot) {
				list = append(list, f)
			}
		}
	}
	return list
}

// active returns the users of a record that existing services mount and that are bound to a copy on a node's disk. Slots
// that scaling has removed do not count.
func (b *book) active(r *record) []*user {
	return slices.DeleteFunc(slices.Clone(r.GetUsers()), func(u *user) bool {
		spec, c := Service(b.s, u).GetSpec(), copyOn(r, u.GetNodeId())
		return spec == nil || c == nil || c.GetExternal() || u.GetUnmounted() ||
			(!writes(u) || b.position(u) > max(1, uint64(model.Replicas(spec)))) && len(Wanted(b.s, u)) == 0 && !u.GetAssigned()
	})
}

// owner returns the writer whose copy the others should use, or nil. An unprotected one may have started empty.
func (b *book) owner(users []*user) *user {
	return cmp.Or(first(users, func(u *user) bool { return b.owns(u) && u.GetProtected() }), first(users, b.owns), first(users, writes))
}

func finding(kind FindingKind, r *record, u *user, other *nodeCopy) Finding {
	own := copyOn(r, u.GetNodeId())
	return Finding{Kind: kind, Volume: r.GetName(), Slot: SlotOf(u), Node: own.GetHostname(), OtherNode: other.GetHostname()}
}

// splits returns at most one finding for each service that does not use the owner's copy.
func (b *book) splits(r *record) (list []Finding) {
	if len(r.GetCopies()) < 2 {
		return nil
	}
	users := b.active(r)
	owner := b.owner(users)
	if owner == nil {
		return nil
	}
	ownersCopy := copyOn(r, owner.GetNodeId())
	for _, u := range users {
		if u.GetNodeId() == owner.GetNodeId() || u.GetAccepted() && owner.GetAccepted() {
			continue
		}
		f := finding(Split, r, u, ownersCopy)
		service := Service(b.s, u)
		switch q := (&query{book: b, spec: service.GetSpec(), task: standIn(service, u.GetSlot())}); {
		case sameService(u, owner) || b.furtherUser(u):
			f.Kind = Replicated
		case b.independent(u) && !q.eligible(ownersCopy):
			f.Kind = KeptApart
		}
		if f.Other = SlotOf(owner); !slices.ContainsFunc(list, func(o Finding) bool { return o.Kind == f.Kind && sameService(o.Slot, u) }) {
			list = append(list, f)
		}
	}
	return list
}

// unused returns the findings about data that no task will see.
func (b *book) unused(r *record) []Finding {
	users := b.active(r)
	if writer := b.owner(users); writer.GetUnconfirmed() {
		return nil // status asks for a choice between the copies
	} else if writer != nil {
		c := first(r.GetCopies(), func(c *nodeCopy) bool {
			return c.GetFound() && b.assignable(c) && len(usersOn(r, c.GetNodeId())) == 0 && len(b.tasksOn(c)) == 0
		})
		if c == nil {
			return b.abandoned(r, writer, users)
		}
		return []Finding{finding(Unused, r, writer, c)}
	}
	u := first(r.GetUsers(), func(u *user) bool {
		return u.GetUnmounted() && writes(u) && !u.GetAccepted() && Service(b.s, u) != nil && hasData(copyOn(r, u.GetNodeId()))
	})
	if u == nil || len(users) > 0 {
		return nil
	}
	return []Finding{finding(Unmounted, r, u, nil)}
}

// assignable reports whether a copy may have data, and is on a node of the swarm.
func (b *book) assignable(c *nodeCopy) bool { return hasData(c) && b.s.Node(c.GetNodeId()) != nil }

// abandoned returns a finding if a slot that scaling has removed, or a protected service that no longer uses the volume,
// has written to a copy that no active user has.
func (b *book) abandoned(r *record, writer *user, active []*user) []Finding {
	for _, u := range r.GetUsers() {
		c := copyOn(r, u.GetNodeId())
		if (b.independent(u) || b.protectedWriter(u)) && !u.GetAccepted() && b.assignable(c) &&
			!slices.ContainsFunc(active, func(o *user) bool { return o.GetNodeId() == c.GetNodeId() }) {
			return []Finding{finding(Unused, r, writer, c)}
		}
	}
	return nil
}
