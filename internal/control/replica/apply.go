package replica

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// apply applies committed entries, publishes the resulting state once and notifies the waiting callers.
func (m *member) apply(entries []*raftpb.Entry) error {
	var events []model.Event
	var answers []*pending
	for _, e := range entries {
		if e.GetIndex() <= m.applied {
			continue
		}
		if e.GetType() != raftpb.EntryNormal {
			if err := m.r.checkEntry(e); err != nil {
				return err
			}
		}
		own := m.takePending(e)
		if own != nil {
			answers = append(answers, own)
		}
		switch e.GetType() {
		case raftpb.EntryNormal:
			more, err := m.applyNormal(e, own)
			if err != nil {
				return err
			}
			events = append(events, more...)
		case raftpb.EntryConfChange:
			if err := m.applyConfChange(e); err != nil {
				return err
			}
		default: // checkEntry refuses them
		}
		m.applied = e.GetIndex()
	}
	if len(events) > 0 {
		m.r.feed.publish(m.state, events, false)
	}
	for _, p := range answers {
		m.r.metrics.applied(p)
		p.answer(nil)
	}
	return nil
}

// takePending returns the pending proposal for e if e was proposed here. If a different entry took its
// index, all proposals in flight fail, and this member may propose again only after applying its whole
// log, because its speculative state is no longer valid.
func (m *member) takePending(e *raftpb.Entry) *pending {
	if len(m.pending) == 0 || m.pending[0].index > e.GetIndex() {
		return nil
	}
	p := m.pending[0]
	same := p.index == e.GetIndex() && p.term == e.GetTerm()
	switch {
	case same && !p.conf && bytes.Equal(p.data, e.GetData()),
		same && p.conf && e.GetType() == raftpb.EntryConfChange:
		m.pending = m.pending[1:]
		return p
	case same && p.conf && len(e.GetData()) == 0:
		// Raft refuses a change of membership while another is not applied.
		m.pending = m.pending[1:]
		p.answer(model.Errorf(model.Unavailable, "raft: another membership change is in progress"))
		return nil
	default:
		m.dropPending()
		m.leadFrom = m.last
		return nil
	}
}

// applyNormal applies one entry. It fails only with a feature.TooOldError, in which case nothing was
// applied and this member cannot continue.
func (m *member) applyNormal(e *raftpb.Entry, own *pending) ([]model.Event, error) {
	if own != nil {
		m.state = own.state
		return own.events, nil
	}
	if len(e.GetData()) == 0 {
		return nil, nil // the no-op of a new leader
	}
	state, events, err := decodeAndApply(m.state, e, m.r.cfg.Level)
	if _, old := errors.AsType[*feature.TooOldError](err); old {
		return nil, err
	}
	if err != nil {
		// Every member, whatever its version, rejects the entry for the same reason, so they stay consistent.
		// The bytes are what the leader wrote: TLS and the log's authenticated encryption detect corruption.
		m.r.cfg.Log.Error("skipped a raft entry", slog.Uint64("index", e.GetIndex()), slog.Any("error", err))
		return nil, nil
	}
	m.state = state
	return events, nil
}

// decodeAndApply returns the state after an entry. On a feature.TooOldError newer versions may still
// apply the entry; on any other error no version does.
func decodeAndApply(base *store.Snapshot, e *raftpb.Entry, known feature.Level) (*store.Snapshot, []model.Event, error) {
	var req api.InternalRaftRequest
	if err := proto.Unmarshal(e.GetData(), &req); err != nil {
		return nil, nil, fmt.Errorf("decode raft entry: %w", err)
	}
	if err := store.CheckEntry(&req, known); err != nil {
		return nil, nil, err
	}
	return store.ApplyActions(base, e.GetIndex(), req.GetAction())
}

// checkEntry returns a feature.TooOldError for an entry that this member is too old for.
func (r *Replica) checkEntry(e *raftpb.Entry) error {
	switch e.GetType() {
	case raftpb.EntryNormal:
		var req api.InternalRaftRequest
		if proto.Unmarshal(e.GetData(), &req) != nil {
			return nil //nolint:nilerr // every member skips it
		}
		return store.CheckEntry(&req, r.cfg.Level)
	case raftpb.EntryConfChange:
		var cc raftpb.ConfChange
		if proto.Unmarshal(e.GetData(), &cc) != nil || raftpb.ConfChangeType_name[int32(cc.GetType())] != "" {
			return nil //nolint:nilerr // applyConfChange reports the error
		}
	default:
	}
	return &feature.TooOldError{Knows: r.cfg.Level, Unread: "the raft log contains an unknown type of membership change"}
}
