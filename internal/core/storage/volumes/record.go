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
	consumer = skepv1.VolumeUser
	nodeCopy = skepv1.RecordedCopy
)

const (
	// maxUnused bounds the copies of a record that no consumer has or has left, and maxLeft those that one consumer has left.
	maxUnused = 16
	maxLeft   = 8
	// maxConsumers bounds the unprotected consumers of a record. Further ones are placed by their task history.
	maxConsumers = 256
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

// consumerOf returns a slot as a consumer of a record, or nil.
func consumerOf(r *record, slot Slot) *consumer {
	return first(r.GetUsers(), func(u *consumer) bool { return sameSlot(u, slot) })
}

// consumersOn returns the consumers that are bound to the copy on a node.
func consumersOn(r *record, nodeID string) []*consumer {
	return slices.DeleteFunc(slices.Clone(r.GetUsers()), func(u *consumer) bool { return u.GetNodeId() != nodeID })
}

// written reports whether a writer is bound to a copy, which may be nil.
func written(r *record, c *nodeCopy) bool { return anyOn(r, c, writes) }

// hasData reports whether a copy may hold files on its node's disk.
func hasData(c *nodeCopy) bool {
	onDisk := c != nil && !c.GetLost() && !c.GetExternal()
	return onDisk && !c.GetEmpty()
}

// bind binds a consumer to a copy. A writer makes it more than a found one.
func bind(u *consumer, c *nodeCopy) {
	if u.GetNodeId() != c.GetNodeId() {
		u.NodeId, u.Accepted, u.Assigned = c.GetNodeId(), false, false
		u.Left = slices.DeleteFunc(u.Left, func(f *skepv1.FormerUse) bool { return f.GetNodeId() == c.GetNodeId() })
	}
	u.Unconfirmed = false
	if writes(u) {
		c.Found, c.Empty, c.Seeded, c.MeasuredAt, c.Bytes, c.WrittenAt = false, false, false, nil, 0, nil
		c.Rejoined = false
	}
}

// bindStarted is bind for a consumer whose task starts. An extra replica has no claim to data that was there before it,
// so such a copy remains a found one.
func (rs *recordSet) bindStarted(u *consumer, c *nodeCopy) {
	remainsFound := c.GetFound() && hasData(c) && !c.GetSeeded() && rs.isExtraReplica(u)
	bind(u, c)
	c.Found = c.GetFound() || remainsFound
}

// leftOn returns the copy on a node that a consumer has left, or nil.
func leftOn(u *consumer, nodeID string) *skepv1.FormerUse {
	return first(u.GetLeft(), func(f *skepv1.FormerUse) bool { return f.GetNodeId() == nodeID })
}

// leave notes that a writer has left data behind in a copy, which may be nil. lost is set if that data is gone.
func leave(u *consumer, c *nodeCopy, now time.Time, lost bool) {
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
		c.Found = c.GetFound() && len(consumersOn(r, c.GetNodeId())) > 0
	}
}

// referenced reports whether a consumer has a copy, or has left it.
func referenced(r *record, c *nodeCopy) bool {
	return slices.ContainsFunc(r.GetUsers(), func(u *consumer) bool {
		return u.GetNodeId() == c.GetNodeId() || leftOn(u, c.GetNodeId()) != nil
	})
}

// removeCopy removes a copy to which no consumer is bound.
func removeCopy(r *record, c *nodeCopy) {
	r.Copies = slices.DeleteFunc(r.Copies, func(o *nodeCopy) bool { return o == c })
	for _, u := range r.GetUsers() {
		u.Left = slices.DeleteFunc(u.Left, func(f *skepv1.FormerUse) bool { return f.GetNodeId() == c.GetNodeId() })
	}
}

func removeConsumer(r *record, u *consumer) {
	r.Users = slices.DeleteFunc(r.Users, func(o *consumer) bool { return o == u })
}

// trim removes the copies that no consumer refers to if they are worthless or too many.
func trim(r *record) {
	unused := 0
	for _, c := range slices.Backward(slices.Clone(r.GetCopies())) {
		if referenced(r, c) {
			continue
		}
		unused++
		worthless := c.GetLost() || c.GetExternal() || isPin(r.GetName())
		if worthless || unused > maxUnused {
			removeCopy(r, c)
		}
	}
}
