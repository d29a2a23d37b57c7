package volumes

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file presents the records by copy, which is how users see them.

// Copies returns the copies of the volumes that the service with a name has used, or of all volumes for "". They are
// ordered by volume, the home first. A slot that is pinned to the node of its bind mounts counts as a volume without a
// name. The caller owns the result.
func Copies(s *store.Snapshot, service string) []*skepv1.ListedCopy {
	if service == "" {
		return CopiesOf(s, nil)
	}
	return CopiesOf(s, func(name string) bool { return strings.EqualFold(name, service) })
}

// CopiesOf is Copies for the services whose names match. A nil match selects all volumes.
func CopiesOf(s *store.Snapshot, match func(service string) bool) (list []*skepv1.ListedCopy) {
	rs := open(s)
	selected := func(u *consumer) bool { return sees(s, u) && (match == nil || match(u.GetService())) }
	showsAll := match == nil && !s.Scoped()
	for _, r := range rs.all() {
		if !showsAll && !slices.ContainsFunc(r.GetUsers(), selected) {
			continue
		}
		start := len(list)
		for _, c := range r.GetCopies() {
			if isListed(r, c) {
				list = append(list, rs.listed(s, r, c))
			}
		}
		slices.SortFunc(list[start:], compareCopies)
	}
	return list
}

// isListed reports whether users see a copy.
func isListed(r *record, c *nodeCopy) bool {
	isFormerPin := isPin(r.GetName()) && !anyOn(r, c, func(u *consumer) bool { return !u.GetUnmounted() })
	return !c.GetExternal() && !isFormerPin
}

func isListedAsHome(r *record, c *nodeCopy) bool {
	return c == homeOf(r) || !mayHaveHome(r) && written(r, c)
}

func compareCopies(a, b *skepv1.ListedCopy) int {
	roles := []skepv1.ListedCopy_Role{skepv1.ListedCopy_HOME, skepv1.ListedCopy_SEPARATE, skepv1.ListedCopy_UNUSED}
	byRole := cmp.Compare(slices.Index(roles, a.GetRole()), slices.Index(roles, b.GetRole()))
	return cmp.Or(byRole, cmp.Compare(a.GetHostname(), b.GetHostname()))
}

// listed describes a copy, with the consumers that are within the scope of s.
func (rs *recordSet) listed(s *store.Snapshot, r *record, c *nodeCopy) *skepv1.ListedCopy {
	n := rs.s.Node(c.GetNodeId())
	listed := &skepv1.ListedCopy{
		Volume: c.GetName(), NodeId: c.GetNodeId(), Hostname: c.GetHostname(), Role: rs.roleOf(r, c), Lost: c.GetLost(),
		Shared: anyOn(r, c, rs.shares), NodeDown: n != nil && down(n), NodeRemoved: n == nil,
	}
	for _, u := range r.GetUsers() {
		if left := leftOn(u, c.GetNodeId()); left != nil && u.GetNodeId() != c.GetNodeId() {
			// If a replica writes to what has replaced the lost data, the entry describes that.
			listed.LeftAt, listed.Lost = left.GetAt(), listed.GetLost() || left.GetLost() && !written(r, c)
		}
		if u.GetNodeId() == c.GetNodeId() && sees(s, u) {
			listed.Consumers = append(listed.Consumers, &skepv1.CopyConsumer{
				Service: u.GetService(), Slot: u.GetSlot(), ReadOnly: u.GetReadOnly(), Protected: u.GetProtected(),
				WaitsAfterNodeRemoval: anyOn(r, c, rs.waitsAfterNodeRemoval) && rs.waitsFor(u, r, c),
				Former:                u.GetUnmounted() || !Needed(rs.s, u),
			})
		}
	}
	slices.SortFunc(listed.GetConsumers(), func(a, b *skepv1.CopyConsumer) int {
		return cmp.Or(cmp.Compare(a.GetService(), b.GetService()), cmp.Compare(a.GetSlot(), b.GetSlot()))
	})
	return listed
}

func (rs *recordSet) roleOf(r *record, c *nodeCopy) skepv1.ListedCopy_Role {
	switch {
	case isListedAsHome(r, c):
		return skepv1.ListedCopy_HOME
	case anyOn(r, c, func(u *consumer) bool { return keepsCopy(u) || rs.hasTask(u) }), len(rs.tasksOn(c)) > 0:
		return skepv1.ListedCopy_SEPARATE
	default:
		return skepv1.ListedCopy_UNUSED
	}
}

// waitsFor reports whether the next task of a consumer would wait for a copy.
func (rs *recordSet) waitsFor(u *consumer, r *record, c *nodeCopy) bool {
	if rs.isFormer(u) {
		return u.GetProtected()
	}
	service := Service(rs.s, u)
	m := mount{name: r.GetName(), source: u.GetSource(), readOnly: u.GetReadOnly(), copies: rs.copiesLabel(u)}
	return rs.query(service.GetSpec(), standIn(service, u.GetSlot())).take(r, m, c).required
}

// ConsumerNames returns the names of a copy's consumers, with the former ones last and in parentheses.
func ConsumerNames(c *skepv1.ListedCopy) []string {
	var names, former []string
	for _, u := range c.GetConsumers() {
		if u.GetFormer() {
			former = append(former, "("+SlotName(u)+")")
		} else {
			names = append(names, SlotName(u))
		}
	}
	return append(names, former...)
}

// CopyWithID returns the copy of a volume that has an ID, or nil, and the consumers that are bound to it.
func CopyWithID(s *store.Snapshot, name, id string) (*skepv1.RecordedCopy, []*skepv1.VolumeUser) {
	r := open(s).get(name)
	c := first(r.GetCopies(), func(c *nodeCopy) bool { return c.GetId() == id })
	if c == nil {
		return nil, nil
	}
	return c, consumersOn(r, c.GetNodeId())
}

// HasDataOn reports whether a node is known to have a copy of a volume that is not empty.
func HasDataOn(s *store.Snapshot, name, nodeID string) bool {
	return hasData(copyOn(open(s).get(name), nodeID))
}

// MayHaveData reports whether some node has a copy of a volume that is not known to be empty. A template has no record, so
// it may have data too.
func MayHaveData(s *store.Snapshot, name string) bool {
	return strings.Contains(name, "{{") || slices.ContainsFunc(open(s).get(name).GetCopies(), func(c *nodeCopy) bool {
		return hasData(c) || c.GetExternal()
	})
}

// NodeOf returns the ID of the node with the home of a volume, or else with another copy, and whether there is one.
func NodeOf(s *store.Snapshot, name string) (nodeID string, exists bool) {
	r := open(s).get(name)
	c := cmp.Or(homeOf(r), first(r.GetCopies(), func(c *nodeCopy) bool { return !c.GetLost() }))
	return c.GetNodeId(), c != nil
}
