package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/platform/raftstore"
)

// start initializes this member: from disk, by joining, or by bootstrapping a new swarm.
func (r *Replica) start(ctx context.Context) (*member, error) {
	if r.cfg.ForceNewCluster {
		if err := Reclaim(r.cfg.Dir); err != nil {
			return nil, err
		}
	}
	voteState, err := LoadVoteState(r.cfg.Dir)
	voteState.Alone = voteState.Alone || r.cfg.ForceNewCluster
	if err != nil {
		r.cfg.Log.Warn("cannot check whether the raft log lacks what this manager acknowledged", slog.Any("error", err))
	}
	switch {
	case voteState.Lost:
		return r.replace(ctx, voteState)
	case raftstore.Exists(r.cfg.Dir):
		m, err := r.restart(ctx, voteState)
		if errors.Is(err, errLostEnd) || errors.Is(err, raftstore.ErrDamaged) && voteState.RaftID != raft.None && !voteState.Alone {
			r.cfg.Log.Error("cannot use the raft log", slog.Any("error", err))
			return nil, r.giveUp(voteState)
		}
		if errors.Is(err, raftstore.ErrDamaged) {
			err = fmt.Errorf("%w. If other managers run, remove this node (`skep nodes leave --force`) and join it again; "+
				"otherwise restore a backup (`skep backup restore`)", err)
		}
		return m, err
	case voteState.RaftID != raft.None && !voteState.Alone:
		return nil, r.giveUp(voteState) // its files are gone
	case voteState.RaftID != raft.None || raftstore.Missing(r.cfg.Dir):
		return nil, model.Errorf(model.Internal, "the files of the raft log in %s are gone: put them back from a copy of the disk, "+
			"or remove the node (`skep nodes leave --force`) and restore a backup (`skep backup restore`) or join again", r.cfg.Dir)
	case r.cfg.JoinAddr != "":
		return r.join(ctx)
	default:
		return r.bootstrap()
	}
}

// bootstrap starts a new swarm of this member.
func (r *Replica) bootstrap() (*member, error) {
	m := r.newMember(newRaftID(newRoster(0)))
	self, err := r.createLog(m)
	if err != nil {
		return nil, err
	}
	if err := m.startRaft(); err != nil {
		return nil, err
	}
	if err := m.raw.Bootstrap([]raft.Peer{{ID: m.id, Context: self}}); err != nil {
		return nil, fmt.Errorf("start raft: %w", err)
	}
	m.setRoster(newRoster(m.id))
	return m, nil
}

// join starts a member of the swarm that cfg.JoinAddr manages.
func (r *Replica) join(ctx context.Context) (*member, error) {
	res, err := r.askToJoin(ctx)
	if err != nil {
		return nil, err
	}
	joined := &api.ClusterSnapshot{Members: res.GetMembers(), Removed: res.GetRemovedMembers()}
	if err := saveJoined(r.cfg.Dir, joined); err != nil {
		return nil, err
	}
	m := r.newMember(res.GetRaftId())
	m.unsure = unsureTicks // it may have been a member whose files are gone
	if _, err := r.createLog(m); err != nil {
		return nil, err
	}
	if err := m.startRaft(); err != nil {
		return nil, err
	}
	m.joined = joined
	m.publishRoster(m.known())
	return m, nil
}

// joinedFile holds the membership at the time this member joined, as a ClusterSnapshot. The others
// may need its vote from then on, so it must know them even if it restarts before its log has
// caught up.
const joinedFile = "joined"

func saveJoined(dir string, joined *api.ClusterSnapshot) error {
	data, err := proto.Marshal(joined)
	if err != nil {
		return fmt.Errorf("encode members: %w", err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create raft log: %w", err)
	}
	return atomicfile.Write(filepath.Join(dir, joinedFile), data, 0o600)
}

// loadJoined returns what saveJoined saved, nothing for a member that did not join.
func loadJoined(dir string) (*api.ClusterSnapshot, error) {
	data, err := os.ReadFile(filepath.Join(dir, joinedFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read members: %w", err)
	}
	joined := new(api.ClusterSnapshot)
	if err := proto.Unmarshal(data, joined); err != nil {
		return nil, fmt.Errorf("decode members: %w", err)
	}
	return joined, nil
}

// restart resumes from the log on disk. It returns errLostEnd if the log lacks entries that this
// member had acknowledged.
func (r *Replica) restart(ctx context.Context, voteState VoteState) (*member, error) {
	log, loaded, rotating, err := r.load()
	if err != nil {
		return nil, err
	}
	self := new(api.RaftMember)
	if err := proto.Unmarshal(loaded.Metadata, self); err != nil {
		return nil, fmt.Errorf("decode raft metadata: %w", err)
	}
	m := r.newMember(self.GetRaftId())
	m.log, m.voteState = log, voteState
	// If the log was rolled back, a leader's heartbeat reveals it within this time. A vote based on
	// such a log must not elect a leader.
	m.unsure = unsureTicks
	if err := m.continueFrom(ctx, loaded); err != nil {
		return nil, errors.Join(err, log.Close())
	}
	if rotating != nil {
		m.rotateTo(rotating)
	}
	return m, nil
}

func (m *member) continueFrom(ctx context.Context, loaded *raftstore.Loaded) error {
	joined, err := loadJoined(m.r.cfg.Dir)
	if err != nil {
		m.r.cfg.Log.Warn("cannot read the list of managers saved when joining; taking it from the raft log", slog.Any("error", err))
		joined = new(api.ClusterSnapshot)
	}
	m.joined = joined
	if loaded.Snapshot != nil {
		if err := repairConf(loaded.Snapshot, m.id); err != nil {
			return err
		}
		kept := &raftpb.Snapshot{
			Metadata: loaded.Snapshot.GetMetadata(), Data: forOthers(loaded.Snapshot.GetMetadata(), loaded.Snapshot.GetData()),
		}
		if err := m.storage.ApplySnapshot(kept); err != nil {
			return fmt.Errorf("restore snapshot: %w", err)
		}
		if err := m.restore(loaded.Snapshot); err != nil {
			return err
		}
	}
	for _, e := range loaded.Entries { // before it can vote on or lead a log that it does not understand
		if err := m.r.checkEntry(e); err != nil {
			return err
		}
	}
	ros := m.known().clone()
	hard := raiseState(loaded.HardState, loaded.Snapshot)
	if err := m.checkVoteState(loaded, hard); err != nil {
		return err
	}
	if m.r.cfg.ForceNewCluster {
		if err := m.forceAlone(loaded, hard); err != nil {
			return err
		}
		ros, m.joined = alone(ros), nil
	}
	if err := m.storage.SetHardState(hard); err != nil {
		return fmt.Errorf("restore raft state: %w", err)
	}
	if err := m.append(loaded.Entries); err != nil {
		return fmt.Errorf("restore raft log: %w", err)
	}
	if n := len(loaded.Entries); n > 0 {
		m.last = loaded.Entries[n-1].GetIndex()
	}
	noteRemoved(ros, loaded.Entries, hard.GetCommit())
	if m.r.cfg.JoinAddr != "" { // sends the leader our address, which may have changed
		if _, err := m.r.askToJoin(ctx); err != nil {
			return err
		}
	}
	m.publishRoster(ros)
	return m.startRaft()
}

// noteRemoved notes the members that committed entries remove, so that their messages are
// refused before those entries are applied.
func noteRemoved(ros *roster, entries []*raftpb.Entry, commit uint64) {
	for _, e := range entries {
		var cc raftpb.ConfChange
		if e.GetIndex() > commit || e.GetType() != raftpb.EntryConfChange || proto.Unmarshal(e.GetData(), &cc) != nil {
			continue
		}
		if cc.GetType() == raftpb.ConfChangeRemoveNode {
			delete(ros.members, cc.GetNodeId())
			ros.removed[cc.GetNodeId()] = true
		}
	}
}

// raiseState repairs the hard state after a crash between saving a snapshot and saving the hard state.
func raiseState(hard *raftpb.HardState, snap *raftpb.Snapshot) *raftpb.HardState {
	meta := snap.GetMetadata()
	if hard.GetTerm() < meta.GetTerm() {
		return &raftpb.HardState{Term: new(meta.GetTerm()), Vote: new(raft.None), Commit: new(meta.GetIndex())}
	}
	return &raftpb.HardState{
		Term:   new(hard.GetTerm()),
		Vote:   new(hard.GetVote()),
		Commit: new(max(hard.GetCommit(), meta.GetIndex())),
	}
}

// load opens the log with the available keys. rotating is the pending key if the log is not yet
// fully encrypted with it.
func (r *Replica) load() (log *raftstore.Log, loaded *raftstore.Loaded, rotating []byte, err error) {
	current, pending, err := r.cfg.Keys.DEKs()
	if err != nil {
		return nil, nil, nil, fmt.Errorf("get raft log key: %w", err)
	}
	if pending == nil {
		log, loaded, err = raftstore.Load(r.cfg.Dir, r.cfg.Log, current)
		return log, loaded, nil, err
	}
	log, loaded, err = raftstore.Load(r.cfg.Dir, r.cfg.Log, pending)
	if err == nil { // the rotation was complete
		if err := r.cfg.Keys.FinishRotation(); err != nil {
			return nil, nil, nil, errors.Join(fmt.Errorf("rotate raft log key: %w", err), log.Close())
		}
		return log, loaded, nil, nil
	}
	if !errors.Is(err, raftstore.ErrDecrypt) {
		return nil, nil, nil, err
	}
	log, loaded, err = raftstore.Load(r.cfg.Dir, r.cfg.Log, pending, current)
	return log, loaded, bytes.Clone(pending), err
}

func (r *Replica) newMember(id uint64) *member {
	return &member{
		r: r, id: id, storage: raft.NewMemoryStorage(), state: store.Empty(), ros: newRoster(id), moves: map[uint64]string{},
		voteStateTimer: stoppedTimer(), standTimer: stoppedTimer(),
	}
}

// stoppedTimer returns a timer that does not fire until it is reset.
func stoppedTimer() *time.Timer {
	t := time.NewTimer(time.Hour)
	t.Stop()
	return t
}

// createLog creates an empty log for the member and returns its encoded api.RaftMember.
func (r *Replica) createLog(m *member) ([]byte, error) {
	key, _, err := r.cfg.Keys.DEKs()
	if err != nil {
		return nil, fmt.Errorf("get raft log key: %w", err)
	}
	self, err := proto.Marshal(&api.RaftMember{RaftId: m.id, NodeId: r.cfg.NodeID, Addr: r.cfg.Addr})
	if err != nil {
		return nil, fmt.Errorf("encode member: %w", err)
	}
	m.log, err = raftstore.Create(r.cfg.Dir, self, key, r.cfg.Log)
	return self, err
}

func (m *member) startRaft() error {
	raw, err := raft.NewRawNode(&raft.Config{
		ID:                        m.id,
		ElectionTick:              electionTick,
		HeartbeatTick:             heartbeatTick,
		Storage:                   raftStorage{MemoryStorage: m.storage, m: m},
		Applied:                   m.applied,
		MaxSizePerMsg:             maxAppend,
		MaxCommittedSizePerReady:  math.MaxUint64,
		MaxUncommittedEntriesSize: maxUncommitted,
		MaxInflightMsgs:           maxInflight,
		AsyncStorageWrites:        true,
		CheckQuorum:               true,
		PreVote:                   true,
		DisableProposalForwarding: true,
		StepDownOnRemoval:         true,
		Logger:                    raftLogger{log: m.r.cfg.Log},
	})
	if err != nil {
		return fmt.Errorf("start raft: %w", err)
	}
	m.raw = raw
	return nil
}

// askToJoin asks the manager at cfg.JoinAddr to make this node a member.
func (r *Replica) askToJoin(ctx context.Context) (*api.JoinResponse, error) {
	conn, err := r.cfg.Dial(ctx, r.cfg.JoinAddr)
	if err != nil {
		return nil, fmt.Errorf("join raft: %w", err)
	}
	defer conn.Close() //nolint:errcheck // nothing is lost
	ctx, cancel := context.WithTimeout(ctx, joinTimeout+2*electionTick*r.Tick())
	defer cancel()
	ctx = r.introduce(ctx)
	res, err := api.NewRaftMembershipClient(conn).Join(ctx, &api.JoinRequest{Addr: r.cfg.Addr})
	if err != nil {
		return nil, fmt.Errorf("join raft: %w", err)
	}
	if res.GetRaftId() == raft.None {
		return nil, model.Errorf(model.Internal, "join raft: the answer has no raft id")
	}
	return res, nil
}
