package volumes

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
)

// This file has the operations on one record.

type (
	record   = skepv1.VolumeRecord
	user     = skepv1.VolumeUser
	nodeCopy = skepv1.RecordedCopy
)

const (
	// maxUnused bounds the copies of a record that no user has or has left, and maxLeft those that one user has left.
	maxUnused = 16
	maxLeft   = 8
	// maxUsers bounds the unprotected users of a record. Further ones are placed by their task history.
	maxUsers = 256
)

func first[T any](list []T, match func(T) bool) (none T) {
	if i := slices.IndexFunc(list, match); i >= 0 {
		return list[i]
	}
	return none
}

// copyOn returns a record's copy on a node, or nil.
func copyOn(r *record, nodeID string) *nodeCopy {
	return first(r.GetCopies(), func(c *nodeCopy) bool { return c.GetNodeId() == nodeID })
}

// ensureCopy is copyOn, but adds a missing copy as a found one.
func ensureCopy(r *record, nodeID, hostname, name string) *nodeCopy {
	c := copyOn(r, nodeID)
	if c == nil {
		c = &nodeCopy{NodeId: nodeID, Hostname: hostname, Name: name, Found: true}
		r.Copies = append(r.Copies, c)
	}
	return c
}

// userOf returns a slot as a user of a record, or nil.
func userOf(r *record, slot Slot) *user {
	return first(r.GetUsers(), func(u *user) bool { return sameSlot(u, slot) })
}

// usersOn returns the users that are bound to the copy on a node.
func usersOn(r *record, nodeID string) []*user {
	return slices.DeleteFunc(slices.Clone(r.GetUsers()), func(u *user) bool { return u.GetNodeId() != nodeID })
}

func writes(u *user) bool { return !u.GetReadOnly() }

// written reports whether a writer is bound to a copy.
func written(r *record, c *nodeCopy) bool {
	return slices.ContainsFunc(r.GetUsers(), func(u *user) bool { return writes(u) && u.GetNodeId() == c.GetNodeId() })
}

// hasData reports whether a copy may hold files on its node's disk.
func hasData(c *nodeCopy) bool { return c != nil && !c.GetEmpty() && !c.GetLost() && !c.GetExternal() }

// bind binds a user to a copy. Only a writer makes it current for others.
func bind(u *user, c *nodeCopy) {
	if u.GetNodeId() != c.GetNodeId() {
		u.NodeId, u.Accepted, u.Assigned = c.GetNodeId(), false, false
		u.Left = slices.DeleteFunc(u.Left, func(f *skepv1.FormerUse) bool { return f.GetNodeId() == c.GetNodeId() })
	}
	if u.Unconfirmed = false; writes(u) {
		c.Found, c.Empty, c.Seeded, c.MeasuredAt, c.Bytes, c.WrittenAt = false, false, false, nil, 0, nil
	}
}

// leftOn returns the copy on a node that a user has left, or nil.
func leftOn(u *user, nodeID string) *skepv1.FormerUse {
	return first(u.GetLeft(), func(f *skepv1.FormerUse) bool { return f.GetNodeId() == nodeID })
}

// leave notes that a writer has left data behind in a copy, which may be nil. lost is set if that data is gone.
func leave(u *user, c *nodeCopy, now time.Time, lost bool) {
	if c == nil || !writes(u) || c.GetExternal() {
		return
	}
	c.Found = false
	u.Left = slices.DeleteFunc(u.Left, func(f *skepv1.FormerUse) bool { return f.GetNodeId() == c.GetNodeId() })
	u.Left = append(u.Left, &skepv1.FormerUse{NodeId: c.GetNodeId(), At: timestamppb.New(now), Lost: lost})
	u.Left = u.Left[max(0, len(u.GetLeft())-maxLeft):]
}

// retireFound makes the found copies of a record former ones, which are never adopted.
func retireFound(r *record) {
	for _, c := range r.GetCopies() {
		c.Found = c.GetFound() && len(usersOn(r, c.GetNodeId())) > 0
	}
}

// referenced reports whether a user has a copy, or has left it.
func referenced(r *record, c *nodeCopy) bool {
	return slices.ContainsFunc(r.GetUsers(), func(u *user) bool { return u.GetNodeId() == c.GetNodeId() || leftOn(u, c.GetNodeId()) != nil })
}

// removeCopy removes a copy to which no user is bound.
func removeCopy(r *record, c *nodeCopy) {
	r.Copies = slices.DeleteFunc(r.Copies, func(o *nodeCopy) bool { return o == c })
	for _, u := range r.GetUsers() {
		u.Left = slices.DeleteFunc(u.Left, func(f *skepv1.FormerUse) bool { return f.GetNodeId() == c.GetNodeId() })
	}
}

func removeUser(r *record, u *user) {
	r.Users = slices.DeleteFunc(r.Users, func(o *user) bool { return o == u })
}

// trim removes the copies that no user refers to if they are worthless or too many.
func trim(r *record) {
	unused := 0
	for _, c := range slices.Backward(slices.Clone(r.GetCopies())) {
		if referenced(r, c) {
			continue
		}
		if unused++; unused > maxUnused || c.GetLost() || c.GetExternal() || isPin(r.GetName()) {
			removeCopy(r, c)
		}
	}
}
