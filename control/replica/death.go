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
	"github.com/skep-dev/skep/core/model"
)

// When the process of a leader dies, its machine closes its connections and refuses new ones. The others
// then need not wait for an election timeout: they forget the leader and stand for election, one after
// the other. A member that is wrong about it changes nothing, since those who hear of the leader
// refuse its pre-vote.
//
// They do the same when the leader has been silent for goneTicks. Raft's own timeouts are random: all
// members may draw long ones, or one that was refused has to wait for a second one.

const (
	// goneTicks lies in the middle of raft's timeouts. By then nobody counts on the leader any more.
	goneTicks = 10
	// standFirst is for how long the first one waits, so that the others have noticed as well.
	standFirst = 10 * time.Millisecond
	// askPause is the time between two attempts to reach a process that may have died.
	askPause = 10 * time.Millisecond
)

// watch tells the owner each time the process of a peer has died.
func (p *peer) watch(ctx context.Context, conn *grpc.ClientConn) {
	for state := conn.GetState(); ; state = conn.GetState() {
		if !conn.WaitForStateChange(ctx, state) {
			return
		}
		if state == connectivity.Ready && p.died(ctx, conn) {
			p.tell(ctx, func(m *member) { m.forget(p.id) })
		}
	}
}

// died reports whether a peer whose connection was closed has no process any longer.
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

// forget has this member look for a new leader, if the one that died leads.
func (m *member) forget(id uint64) {
	if !m.isLeader && m.raw.BasicStatus().Lead == id {
		m.replace(id, "its process has ended")
	}
}

// heard is the leader that a member heard last, and in which term.
type heard struct{ leader, term uint64 }

// tickSilence has this member look for a new leader, if the one of its term has been silent for too long.
func (m *member) tickSilence() {
	if m.unheard == goneTicks && m.heard.leader != raft.None && m.heard.term == m.term {
		m.replace(m.heard.leader, "it is silent")
	}
}

// replace has this member stand for election at its turn, in the place of a leader.
func (m *member) replace(id uint64, why string) {
	if err := m.raw.ForgetLeader(); err != nil {
		m.r.cfg.Log.Debug("forget the leader", slog.Any("error", err))
		return
	}
	others := slices.DeleteFunc(slices.Clone(m.r.members.Load().voters), func(v uint64) bool { return v == id })
	turn := slices.Index(others, m.id)
	if turn < 0 {
		return // it has no vote
	}
	m.r.cfg.Log.Info("looking for another leader", slog.String("reason", why))
	m.standUntil = time.Now().Add(electionTick * m.r.Tick())
	// The time between two members that stand is enough for an election: its two round trips.
	standPause := max(model.DefaultTick, 2*model.Distance(m.state.Cluster()))
	m.standEvery = time.Duration(len(others)) * standPause
	m.standTimer.Reset(standFirst + time.Duration(turn)*standPause)
}

// stand has this member stand for election unless there is a leader, and again at its next turn. After a while
// raft's own timeouts go on with it.
func (m *member) stand() error {
	st := m.raw.BasicStatus()
	if st.Lead != raft.None || st.RaftState == raft.StateLeader || time.Now().After(m.standUntil) {
		return nil
	}
	m.standTimer.Reset(m.standEvery)
	if st.RaftState == raft.StateCandidate || m.voting() || m.unsure > 0 { // votes are on their way, or it must not vote yet
		return nil
	}
	return m.raw.Campaign()
}

// voting reports whether this member has no leader and waits for its disk, which may be keeping its vote. That time does
// not count for an election: with slow disks, each one would be cut short by the next.
func (m *member) voting() bool { return m.writes.done != nil && m.raw.BasicStatus().Lead == raft.None }
