package volumes

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
)

// This file classifies the consumers of a volume by their services.

func writes(u *consumer) bool { return !u.GetReadOnly() }

// keepsCopy reports whether a consumer returns to its own copy. Other readers choose again at each start.
func keepsCopy(u *consumer) bool { return writes(u) || u.GetAssigned() }

// isFormer reports whether a consumer's service was removed, or no longer mounts the volume.
func (rs *recordSet) isFormer(u *consumer) bool { return u.GetUnmounted() || Service(rs.s, u) == nil }

// isJob reports whether a consumer is a job, even a removed one.
func (rs *recordSet) isJob(u *consumer) bool {
	return u.GetSlot() == 0 || model.IsJob(Service(rs.s, u).GetSpec())
}

// copiesLabel returns the value of volumespec.CopiesLabel with which a consumer's service mounts the volume, or "".
func (rs *recordSet) copiesLabel(u *consumer) string {
	mounts := Service(rs.s, u).GetSpec().GetTask().GetContainer().GetMounts()
	return volumespec.CopiesOf(first(mounts, func(m *api.Mount) bool {
		return m.GetSource() == u.GetSource() &&
			volumespec.CopiesOf(m) != ""
	}))
}

// shares reports whether a consumer must use the same copy as all others that do.
func (rs *recordSet) shares(u *consumer) bool { return rs.copiesLabel(u) == volumespec.CopiesShared }

// isExtraReplica reports whether a consumer is not the first replica of its service and may have a copy of its own. That
// includes the slots that scaling has removed.
func (rs *recordSet) isExtraReplica(u *consumer) bool {
	spec := Service(rs.s, u).GetSpec()
	if rs.position(u) <= 1 || model.IsJob(spec) {
		return false
	}
	m := mount{source: u.GetSource(), readOnly: u.GetReadOnly(), copies: rs.copiesLabel(u)}
	return replicasSeparate(spec, m) && (several(spec) || len(Wanted(rs.s, u)) == 0)
}

// isRemovedSlot reports whether a consumer is an extra replica that scaling has removed.
func (rs *recordSet) isRemovedSlot(u *consumer) bool {
	return rs.isExtraReplica(u) && len(Wanted(rs.s, u)) == 0
}

// isServiceWriter reports whether a consumer is a writer in an existing service that is not a job. Other consumers only go
// where such a one has its data.
func (rs *recordSet) isServiceWriter(u *consumer) bool {
	return writes(u) && !u.GetUnmounted() && Service(rs.s, u).GetSpec().GetReplicated() != nil
}

// isMainWriter reports whether a consumer has written, and is neither a job nor an extra replica. It may be a former one.
func (rs *recordSet) isMainWriter(u *consumer) bool {
	return writes(u) && !rs.isJob(u) && !rs.isExtraReplica(u)
}

// isActiveWriter reports whether a consumer is a main writer, and not a former one.
func (rs *recordSet) isActiveWriter(u *consumer) bool {
	return rs.isServiceWriter(u) && !rs.isExtraReplica(u)
}

// isProtectedWriter reports whether a consumer is a main writer that cannot have started without its data.
func (rs *recordSet) isProtectedWriter(u *consumer) bool {
	return u.GetProtected() && rs.isMainWriter(u)
}

// anyOn reports whether a copy, which may be nil, has a consumer that matches.
func anyOn(r *record, c *nodeCopy, match func(*consumer) bool) bool {
	return c != nil && slices.ContainsFunc(r.GetUsers(), func(u *consumer) bool { return u.GetNodeId() == c.GetNodeId() && match(u) })
}
