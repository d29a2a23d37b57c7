package volumes

import "slices"

// This file keeps the home of a record: the copy that has the volume's data.

// homeOf returns the home of a record, or nil.
func homeOf(r *record) *nodeCopy { return copyOn(r, r.GetHomeNodeId()) }

// setHome makes a copy the home; nil leaves the record without one. No other function writes the field.
func setHome(r *record, c *nodeCopy) { r.HomeNodeId = new(c.GetNodeId()) }

// mayHaveHome reports whether a record is that of one volume with one name.
func mayHaveHome(r *record) bool { return !isPin(r.GetName()) && !(mount{name: r.GetName()}).perNode() }

// mayBeHome reports whether a copy, which may be nil, is on a node's disk and has a writer.
func mayBeHome(r *record, c *nodeCopy) bool {
	return mayHaveHome(r) && !c.GetExternal() && written(r, c)
}

// offerHome gives a record without a home the copy that a consumer has just been bound to.
func (rs *recordSet) offerHome(u use) {
	isCandidate := writes(u.consumer) && !rs.isExtraReplica(u.consumer) && mayBeHome(u.record, u.current())
	if isCandidate && !mayBeHome(u.record, homeOf(u.record)) {
		setHome(u.record, u.current())
	}
}

// settleHome ends each change of a record. A home that has lost its writers is given up. It passes to an active writer on
// another copy unless a main writer keeps it, which an unprotected one cannot do against a protected one. A former writer
// keeps it too, so removing or renaming a service changes nothing, and so does any consumer of a shared volume.
func (rs *recordSet) settleHome(r *record) {
	if !mayBeHome(r, homeOf(r)) {
		setHome(r, nil)
	}
	for _, u := range r.GetUsers() {
		own := copyOn(r, u.GetNodeId())
		if own == homeOf(r) || !mayBeHome(r, own) || !rs.isActiveWriter(u) {
			continue
		}
		keeps := func(o *consumer) bool { return rs.shares(o) || rs.isMainWriter(o) && isAsProtected(o, u) }
		if !anyOn(r, homeOf(r), keeps) {
			setHome(r, own)
		}
	}
}

// isAsProtected reports whether a consumer is protected if another one is.
func isAsProtected(u, other *consumer) bool { return u.GetProtected() || !other.GetProtected() }

// rebind binds the consumers of one copy that match to another, and returns them.
func rebind(r *record, from, to *nodeCopy, match func(*consumer) bool) []*consumer {
	moved := slices.DeleteFunc(consumersOn(r, from.GetNodeId()), func(u *consumer) bool { return !match(u) })
	for _, u := range moved {
		bind(u, to)
	}
	return moved
}
