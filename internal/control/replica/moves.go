package replica

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// A manager whose address has changed sends the new one with its RPCs. The others dial it, and adopt it if it serves
// that node's certificate. This needs no quorum. The leader then records the address in the log.

// recheckPause is the minimum time between two checks of a member's address.
const recheckPause = time.Second

// withMoves returns a roster with the addresses that are newer than the log.
func (m *member) withMoves(ros *roster) *roster {
	ros = ros.clone()
	for id, rm := range ros.members {
		if addr := m.movedTo(id); addr != "" && addr != rm.GetAddr() {
			ros.members[id] = &api.RaftMember{RaftId: id, NodeId: rm.GetNodeId(), Addr: addr}
		}
	}
	return ros
}

// movedTo returns the address that overrides the log's for a member, or "".
func (m *member) movedTo(id uint64) string {
	if id != m.id {
		return m.moves[id]
	}
	host, _, _ := net.SplitHostPort(m.r.cfg.Addr)
	if ip, err := netip.ParseAddr(host); host == "" || err == nil && ip.IsUnspecified() {
		return "" // the leader filled in the host
	}
	return m.r.cfg.Addr
}

// noteMove uses a verified address for a member from now on.
func (m *member) noteMove(id uint64, addr string) {
	ros := m.r.members.Load()
	if rm := ros.members[id]; rm == nil || id == m.id || rm.GetAddr() == addr {
		return
	}
	m.r.cfg.Log.Info("a manager has a new address", slog.String("node_id", ros.members[id].GetNodeId()), slog.String("addr", addr))
	m.moves[id] = addr
	m.publishRoster(ros)
}

// recordMoves has the leader write the new address of a member, its own included, to the log.
func (m *member) recordMoves() {
	if m.head == nil {
		return
	}
	for id, rm := range m.ros.members {
		addr := m.movedTo(id)
		if addr == "" || addr == rm.GetAddr() || m.changing() != nil {
			continue
		}
		about, err := proto.Marshal(&api.RaftMember{RaftId: id, NodeId: rm.GetNodeId(), Addr: addr})
		if err == nil {
			_, err = m.proposeConf(&raftpb.ConfChange{Type: raftpb.ConfChangeUpdateNode.Enum(), NodeId: new(id), Context: about})
		}
		if err != nil {
			m.r.cfg.Log.Debug("record the address of a manager", slog.String("addr", addr), slog.Any("error", err))
		}
	}
}

// Locate checks which manager answers at an address, and uses the address for it from now on.
func (r *Replica) Locate(ctx context.Context, addr string) error {
	nodeID, err := r.cfg.Identify(ctx, addr)
	if err != nil {
		return err
	}
	rm := r.members.Load().byNode(nodeID)
	if rm == nil {
		return model.Errorf(model.NotFound, "node %s at %s is not a known manager", nodeID, addr)
	}
	return r.call(ctx, func(m *member) { m.noteMove(rm.GetRaftId(), addr) })
}

// addressCheck identifies a call of verify. A search must not delay the check of an address that the member has sent.
type addressCheck struct {
	id     uint64
	search bool
}

// verify checks in the background whether member id is at addr. If addr is empty, it asks the other members for it.
func (t *transport) verify(id uint64, addr string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	check := addressCheck{id, addr == ""}
	if t.r.cfg.Identify == nil || t.verifying[check] || t.ctx.Err() != nil {
		return
	}
	t.verifying[check] = true
	t.group.Go(func() {
		ros := t.r.members.Load()
		if addr == "" {
			addr = t.ask(ros, id)
		}
		if addr != "" && addr != ros.members[id].GetAddr() {
			ctx, cancel := context.WithTimeout(t.ctx, voteCheckTimeout)
			if err := t.r.Locate(ctx, addr); err != nil && t.ctx.Err() == nil {
				t.r.cfg.Log.Warn("a manager cannot be reached at its new address", slog.String("raft_id", fmt.Sprintf("%x", id)),
					slog.String("addr", addr), slog.Any("error", err))
			}
			cancel()
		}
		select {
		case <-time.After(recheckPause):
		case <-t.ctx.Done():
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.verifying, check)
	})
}

// seekMoved makes a member without a leader ask the reachable members for the addresses of the unreachable ones.
func (m *member) seekMoved() {
	if m.isLeader || m.silentTicks%(2*electionTick) != 0 {
		return
	}
	for id := range m.r.members.Load().members {
		if id != m.id && !m.r.peers.active(id) {
			m.r.peers.verify(id, "")
		}
	}
}
