package replica

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// errQuorum is returned for a removal that would endanger the quorum.
var errQuorum = &model.Error{
	Kind: model.Precondition,
	Text: "raft: member cannot be removed, because removing it may result in loss of quorum",
}

func (ros *roster) ids() []uint64 { return slices.Sorted(maps.Keys(ros.members)) }

func (ros *roster) removedIDs() []uint64 { return slices.Sorted(maps.Keys(ros.removed)) }

func (ros *roster) byNode(nodeID string) *api.RaftMember {
	for _, id := range ros.ids() {
		if ros.members[id].GetNodeId() == nodeID {
			return ros.members[id]
		}
	}
	return nil
}

func (ros *roster) clone() *roster {
	return &roster{self: ros.self, members: maps.Clone(ros.members), removed: maps.Clone(ros.removed)}
}

func newRoster(self uint64) *roster {
	return &roster{self: self, members: make(map[uint64]*api.RaftMember), removed: make(map[uint64]bool)}
}

func rosterOf(self uint64, membership *api.ClusterSnapshot) *roster {
	ros := newRoster(self)
	for _, id := range membership.GetRemoved() {
		ros.removed[id] = true
	}
	for _, m := range membership.GetMembers() {
		if !ros.removed[m.GetRaftId()] {
			ros.members[m.GetRaftId()] = m
		}
	}
	return ros
}

// leave stops a member that was removed, unless only one voter remains. If that voter is killed
// before it persists the commit of the removal, it needs this member's vote once more. So this
// member keeps running until the remaining voter confirms the removal.
func (m *member) leave() {
	m.removed = m.removed || len(m.conf.GetVoters()) > 1
	m.silentTicks = electionTick - 1 // probe at the next tick
}

// setRoster sets the membership as of the last applied entry.
func (m *member) setRoster(ros *roster) {
	m.ros = ros
	m.publishRoster(m.known())
}

// known returns the membership merged with the one received on joining, which is newer until the
// log reaches this member's own join.
func (m *member) known() *roster {
	if m.joined == nil || m.ros.members[m.id] != nil || m.ros.removed[m.id] {
		return m.ros
	}
	ros := rosterOf(m.id, m.joined)
	for id := range m.ros.removed {
		ros.removed[id] = true
		delete(ros.members, id)
	}
	for id, rm := range m.ros.members {
		if !ros.removed[id] {
			ros.members[id] = rm
		}
	}
	return ros
}

// publishRoster publishes the membership and connects to its peers.
func (m *member) publishRoster(ros *roster) {
	ros = m.withMoves(ros)
	ros.voters = slices.Clone(m.conf.GetVoters())
	m.r.members.Store(ros)
	close(*m.r.membersChanged.Swap(new(make(chan struct{}))))
	m.r.peers.set(ros)
}

// applyConfChange makes one change of membership.
func (m *member) applyConfChange(e *raftpb.Entry) error {
	var cc raftpb.ConfChange
	if err := proto.Unmarshal(e.GetData(), &cc); err != nil {
		return fmt.Errorf("decode change of membership %d: %w", e.GetIndex(), err)
	}
	leader := m.raw.BasicStatus().Lead
	ros := m.ros.clone()
	id := cc.GetNodeId()
	switch cc.GetType() {
	case raftpb.ConfChangeAddNode, raftpb.ConfChangeAddLearnerNode, raftpb.ConfChangeUpdateNode:
		rm := new(api.RaftMember)
		if err := proto.Unmarshal(cc.GetContext(), rm); err != nil {
			return fmt.Errorf("decode change of membership %d: %w", e.GetIndex(), err)
		}
		rm.Status = nil
		rm.RaftId = id
		ros.members[id] = rm
		delete(m.moves, id)     // if the entry is stale, the member's next RPC corrects it
		delete(ros.removed, id) // a removed member may have forced a new cluster
	case raftpb.ConfChangeRemoveNode:
		delete(ros.members, id)
		ros.removed[id] = true
	}
	m.conf = m.raw.ApplyConfChange(&cc)
	m.setRoster(ros)
	if cc.GetType() == raftpb.ConfChangeRemoveNode && id == m.id {
		m.leave()
	}
	m.r.cfg.Log.Info("raft membership changed",
		slog.String("change", cc.GetType().String()),
		slog.String("raft_id", fmt.Sprintf("%x", id)),
		slog.Int("members", len(ros.members)))
	if cc.GetType() == raftpb.ConfChangeRemoveNode && id == leader && id != m.id {
		if err := m.raw.Campaign(); err != nil {
			m.r.cfg.Log.Warn("campaign after the leader was removed", slog.Any("error", err))
		}
	}
	return nil
}

// canRemove reports whether a quorum of the remaining voters would be reachable.
func (m *member) canRemove(id uint64) bool {
	left := slices.DeleteFunc(slices.Clone(m.conf.GetVoters()), func(voter uint64) bool { return voter == id })
	reachable := 0
	for _, other := range left {
		if other == m.id || m.r.peers.active(other) {
			reachable++
		}
	}
	return reachable >= len(left)/2+1
}

// changing returns the change of membership that is under way, nil if there is none.
func (m *member) changing() *pending {
	if i := slices.IndexFunc(m.pending, func(p *pending) bool { return p.conf }); i >= 0 {
		return m.pending[i]
	}
	return nil
}

// maxBehind is how many entries a learner may lag behind when it is promoted to voter.
const maxBehind = 256

// admit promotes learners to voters once they have caught up. Until then they do not count toward
// the quorum, so a join that never completes cannot break it.
func (m *member) admit() {
	if m.head == nil || len(m.conf.GetLearners()) == 0 || m.changing() != nil {
		return
	}
	progress, ros := m.raw.Status().Progress, m.r.members.Load()
	for _, id := range m.conf.GetLearners() {
		if p := progress[id]; p.Match == 0 || p.Match+maxBehind < m.applied || ros.members[id] == nil {
			continue
		}
		about, err := proto.Marshal(ros.members[id])
		if err == nil {
			_, err = m.proposeConf(&raftpb.ConfChange{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: new(id), Context: about})
		}
		if err != nil {
			m.r.cfg.Log.Warn("new manager does not vote yet", slog.String("raft_id", fmt.Sprintf("%x", id)), slog.Any("error", err))
		}
		return // one change at a time
	}
}

// proposeConf proposes a membership change and returns a channel that receives the result.
func (m *member) proposeConf(cc *raftpb.ConfChange) (<-chan error, error) {
	if m.head == nil {
		return nil, noLeader()
	}
	cc.Id = new(m.nextRequestID())
	if err := m.raw.ProposeConfChange(cc); err != nil {
		return nil, model.Wrap(model.Unavailable, err, "raft: failed to process the request")
	}
	m.last++
	done := make(chan error, 1)
	m.pending = append(m.pending, &pending{
		index: m.last, term: m.term, conf: true, state: m.head, waiting: []waiter{{done: done}},
	})
	return done, nil
}

// changeMembership runs decide in the owner goroutine, proposes the change it returns, if any, and
// waits until that is applied. Only one change is in flight at a time: decide runs after the
// previous one has been applied.
func (r *Replica) changeMembership(ctx context.Context, decide func(*member) (*raftpb.ConfChange, error)) error {
	for {
		var done <-chan error
		var other *pending
		var err error
		if callErr := r.call(ctx, func(m *member) {
			other = m.changing()
			if other != nil {
				ended := make(chan error, 1)
				other.waiting, done = append(other.waiting, waiter{done: ended}), ended
				return
			}
			var cc *raftpb.ConfChange
			cc, err = decide(m)
			if err == nil && cc != nil {
				done, err = m.proposeConf(cc)
			}
		}); callErr != nil {
			return callErr
		}
		if err != nil || done == nil {
			return err
		}
		select {
		case err := <-done:
			if other == nil {
				return err
			}
		case <-ctx.Done():
			return ctx.Err()
		case <-r.stopped:
			return errStopped
		}
	}
}

// AddMember adds a node as a member, or updates its address, and returns its raft ID. A new member becomes a
// voter once it has caught up. It works only on the leader, and returns Denied if the node's desired role is worker.
func (r *Replica) AddMember(ctx context.Context, nodeID, addr string) (uint64, error) {
	var id uint64
	err := r.changeMembership(ctx, func(m *member) (*raftpb.ConfChange, error) {
		if m.head == nil {
			return nil, noLeader()
		}
		ros := m.r.members.Load()
		kind := raftpb.ConfChangeAddLearnerNode
		if known := ros.byNode(nodeID); known != nil {
			id = known.GetRaftId()
			if known.GetAddr() == addr {
				return nil, nil
			}
			kind = raftpb.ConfChangeUpdateNode
		} else {
			// A demoted node that still has its manager certificate can get here too.
			if n := m.head.Node(nodeID); n != nil && n.GetSpec().GetDesiredRole() != api.NodeRole_MANAGER {
				return nil, model.Errorf(model.Denied, "raft: node %s does not have the manager role: promote it first", nodeID)
			}
			id = newRaftID(ros)
		}
		about, err := proto.Marshal(&api.RaftMember{RaftId: id, NodeId: nodeID, Addr: addr})
		if err != nil {
			return nil, fmt.Errorf("encode member: %w", err)
		}
		return &raftpb.ConfChange{Type: kind.Enum(), NodeId: new(id), Context: about}, nil
	})
	return id, err
}

// RemoveMember removes a member. It works only on the leader. It returns Precondition if too few of
// the remaining voters would be reachable, and nil if raftID is not a member.
func (r *Replica) RemoveMember(ctx context.Context, raftID uint64) error {
	return r.changeMembership(ctx, func(m *member) (*raftpb.ConfChange, error) {
		if m.head == nil {
			return nil, noLeader()
		}
		if m.r.members.Load().members[raftID] == nil {
			return nil, nil
		}
		if !m.canRemove(raftID) {
			return nil, errQuorum
		}
		return &raftpb.ConfChange{
			Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: new(raftID), Context: []byte{},
		}, nil
	})
}

// TransferLeadership hands leadership to the reachable member whose log is longest and
// returns when this member has stopped leading. Precondition when there is no such member.
func (r *Replica) TransferLeadership(ctx context.Context) error {
	return r.transferTo(ctx, (*member).successor)
}

// TransferLeadershipTo is TransferLeadership for a given voter.
func (r *Replica) TransferLeadershipTo(ctx context.Context, raftID uint64) error {
	return r.transferTo(ctx, func(*member) uint64 { return raftID })
}

func (r *Replica) transferTo(ctx context.Context, choose func(*member) uint64) error {
	var err error
	if callErr := r.call(ctx, func(m *member) { err = m.transfer(choose(m)) }); callErr != nil {
		return callErr
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*electionTick*r.Tick())
	defer cancel()
	for {
		leading, changed := r.Leading()
		if !leading {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return model.Errorf(model.Unavailable, "raft: transfer leadership: timed out")
		}
	}
}

func (m *member) transfer(to uint64) error {
	if !m.isLeader {
		return noLeader()
	}
	if to == raft.None {
		return model.Errorf(model.Precondition, "raft: transfer leadership: no other manager is reachable")
	}
	m.raw.TransferLeader(to)
	return nil
}

// StepDown ends this member's leadership without a successor, so that the voters elect one.
func (r *Replica) StepDown(ctx context.Context) error {
	return r.call(ctx, func(m *member) {
		if m.isLeader { // raft has no call for this, but a leader yields to any message of a later term
			m.step(&raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), From: new(m.id), To: new(m.id), Term: new(m.term + 1)})
		}
	})
}

// successor returns the reachable voter with the longest log, or raft.None if there is none.
func (m *member) successor() uint64 {
	var best, match uint64
	for id, p := range m.raw.Status().Progress {
		if id != m.id && !p.IsLearner && m.r.peers.active(id) && (best == raft.None || p.Match > match) {
			best, match = id, p.Match
		}
	}
	return best
}

// handOver makes another member campaign immediately because this one can no longer write. Otherwise
// the others would notice only after an election timeout.
func (m *member) handOver(ctx context.Context) {
	p := m.r.peers.get(m.successor())
	if p == nil || p.conn.Load() == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, electionTick*m.r.Tick())
	defer cancel()
	// Let the last entries arrive: members that have them do not vote for one that does not.
	select {
	case <-time.After(m.r.Tick()):
	case <-ctx.Done():
		return
	}
	err := sendMessage(m.r.introduce(ctx), api.NewRaftClient(p.conn.Load()), &raftpb.Message{
		Type: raftpb.MsgTimeoutNow.Enum(), From: new(m.id), To: new(p.id), Term: new(m.term),
	})
	if err != nil {
		m.r.cfg.Log.Warn("cannot hand over leadership", slog.Any("error", err))
	}
}

// newRaftID returns an id that was never a member's.
func newRaftID(ros *roster) uint64 {
	for {
		var b [8]byte
		rand.Read(b[:])
		id := binary.BigEndian.Uint64(b[:])
		// The highest IDs are reserved by raft.
		if id != raft.None && id < 1<<63 && ros.members[id] == nil && !ros.removed[id] {
			return id
		}
	}
}
