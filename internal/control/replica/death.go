package replica

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"go.etcd.io/raft/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
)

// When the leader's process dies, its host closes its connections and refuses new ones. The followers
// then need not wait for an election timeout: they forget the leader and campaign, one after another.
// A false positive is harmless, because members that still receive heartbeats reject the pre-vote.
//
// They do the same when the leader has been silent for goneTicks. Raft's own timeouts are random: all
// members may draw long ones, or a rejected candidate has to wait for a second one.

const (
	// goneTicks is the midpoint of raft's election timeouts. By then the leader's lease has expired everywhere.
	goneTicks = 10
	// standFirst is how long the first candidate waits, so that the others detect the failure too.
	standFirst = 10 * time.Millisecond
	// askPause is the delay between attempts to reach a process that may have died.
	askPause = 10 * time.Millisecond
)

// watch notifies the owner each time the peer's process dies.
func (p *peer) watch(ctx context.Context, conn *grpc.ClientConn) {
	for state := conn.GetState(); ; state = conn.GetState() {
		if !conn.WaitForStateChange(ctx, state) {
			return
		}
		if state == connectivity.Ready && p.died(ctx, conn) {
			p.post(ctx, func(m *member) { m.forget(p.id) })
		}
	}
}

// died reports whether the process of a peer whose connection closed has exited.
func (p *peer) died(ctx context.Context, conn *grpc.ClientConn) bool {
	ctx, cancel := context.WithTimeout(ctx, electionTick*p.t.r.Tick())
	defer cancel()
	for {
		conn.ResetConnectBackoff()
		_, err := api.NewHealthClient(conn).Check(ctx, &api.HealthCheckRequest{Service: HealthRaft})
		if err == nil {
			return false
		}
		if strings.Contains(err.Error(), "connection refused") { // gRPC keeps only the text
			return true
		}
		select {
		case <-time.After(askPause):
		case <-ctx.Done():
			return false
		}
	}
}

// forget starts a failover if the dead member id is the leader.
func (m *member) forget(id uint64) {
	if !m.isLeader && m.raw.BasicStatus().Lead == id {
		m.replace(id, "its process has ended")
	}
}

// leaderContact identifies the leader that a member last received a message from, and its term.
type leaderContact struct{ leader, term uint64 }

// tickSilence starts a failover if the current term's leader has been silent for too long.
func (m *member) tickSilence() {
	if m.silentTicks == goneTicks && m.leaderContact.leader != raft.None && m.leaderContact.term == m.term {
		m.replace(m.leaderContact.leader, "it is silent")
	}
}

// replace forgets the leader id and schedules this member's turn to campaign.
func (m *member) replace(id uint64, why string) {
	if err := m.raw.ForgetLeader(); err != nil {
		m.r.cfg.Log.Debug("forget the leader", slog.Any("error", err))
		return
	}
	others := slices.DeleteFunc(slices.Clone(m.r.members.Load().voters), func(v uint64) bool { return v == id })
	turn := slices.Index(others, m.id)
	if turn < 0 {
		return // not a voter
	}
	m.r.cfg.Log.Info("looking for another leader", slog.String("reason", why))
	m.standUntil = time.Now().Add(electionTick * m.r.Tick())
	// Candidates are staggered by the duration of an election: two round trips.
	standPause := max(nodespec.DefaultTick, 2*nodespec.Distance(m.state.Cluster()))
	m.standEvery = time.Duration(len(others)) * standPause
	m.standTimer.Reset(standFirst + time.Duration(turn)*standPause)
}

// stand campaigns unless there is a leader, and schedules the next attempt. After standUntil, raft's
// own election timeouts take over.
func (m *member) stand() error {
	st := m.raw.BasicStatus()
	if st.Lead != raft.None || st.RaftState == raft.StateLeader || time.Now().After(m.standUntil) {
		return nil
	}
	m.standTimer.Reset(m.standEvery)
	if st.RaftState == raft.StateCandidate || m.voting() || m.unsure > 0 { // votes are in flight, or it must not vote yet
		return nil
	}
	return m.raw.Campaign()
}

// voting reports whether this member has no leader and is waiting for a disk write, which may hold its vote.
// The election timer pauses meanwhile; otherwise, with slow disks, each election would be cut short by the next.
func (m *member) voting() bool { return m.writes.done != nil && m.raw.BasicStatus().Lead == raft.None }
