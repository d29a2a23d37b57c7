package replica

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/skep-dev/skep/internal/platform/atomicfile"
)

// VoteState is a member's vote state: its vote and the entries it has acknowledged, which the other members
// rely on. It is stored in a separate file next to the log, so that a truncated log is detected before
// the member votes again.
type VoteState struct {
	// RaftID is the member's ID, or 0 if there is no file.
	RaftID uint64 `json:"raft_id,string"`
	// Term is the member's latest term, and Vote the candidate it voted for in that term.
	Term uint64 `json:"term"`
	Vote uint64 `json:"vote,string"`
	// Agreed is an index known to be committed. It may lag behind the commit index.
	Agreed uint64 `json:"agreed"`
	// Alone reports that this member is the only voter.
	Alone bool `json:"alone,omitempty"`
	// Lost reports that the log was found to lack entries that this member had acknowledged. The
	// node can rejoin only as a new member.
	Lost bool `json:"lost,omitempty"`
}

const (
	voteStateFile = "word.json"
	// voteStateAfter is the longest delay before a new commit index is recorded. Votes are recorded before
	// they are sent.
	voteStateAfter = time.Second
)

// LoadVoteState returns the vote state of the member whose log is in dir, or the zero VoteState if there is no file.
func LoadVoteState(dir string) (VoteState, error) {
	var w VoteState
	data, err := os.ReadFile(filepath.Join(dir, voteStateFile))
	if errors.Is(err, fs.ErrNotExist) {
		return w, nil
	}
	if err == nil {
		err = json.Unmarshal(data, &w)
	}
	if err != nil {
		return VoteState{}, fmt.Errorf("read %s: %w", filepath.Join(dir, voteStateFile), err)
	}
	return w, nil
}

func (w VoteState) save(dir string) error {
	data, err := json.Marshal(w)
	if err != nil {
		return fmt.Errorf("write %s: %w", voteStateFile, err)
	}
	return atomicfile.Write(filepath.Join(dir, voteStateFile), data, 0o600)
}

func removeVoteState(dir string) error {
	if err := os.Remove(filepath.Join(dir, voteStateFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("forget raft member: %w", err)
	}
	return nil
}

// keeps reports whether a log with the given last index and hard state contains everything that w records.
func (w VoteState) keeps(last uint64, hard *raftpb.HardState) bool {
	voted := w.Term == hard.GetTerm() && w.Vote != raft.None && w.Vote != hard.GetVote()
	return w.Agreed <= last && w.Term <= hard.GetTerm() && !voted
}

// nextVoteState returns the vote state to persist along with msgs, or nil if it is unchanged or can wait. Votes are
// recorded before they are sent; a new commit index, or the retry of a failed write, waits for voteStateAfter.
func (m *member) nextVoteState(msgs []*raftpb.Message) *VoteState {
	hard, _, err := m.storage.InitialState()
	if err != nil {
		return nil // MemoryStorage never fails here
	}
	for _, msg := range msgs {
		if next := hardState(msg); next != nil {
			hard = next
		}
	}
	w := VoteState{RaftID: m.id, Term: hard.GetTerm(), Vote: hard.GetVote(), Agreed: min(hard.GetCommit(), m.last), Alone: m.alone()}
	switch {
	case w == m.voteState:
		return nil
	case !m.voteStateNow && w.Term == m.tried.Term && w.Vote == m.tried.Vote && w.Alone == m.tried.Alone:
		if !m.voteStateDue {
			m.voteStateDue = true
			m.voteStateTimer.Reset(voteStateAfter)
		}
		return nil
	}
	m.tried, m.voteStateDue, m.voteStateNow = w, false, false
	return &w
}
