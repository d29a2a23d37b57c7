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

	"github.com/skep-dev/skep/platform/atomicfile"
)

// Word is what the other members count on from this one: its vote, and the entries that it has
// acknowledged. It lies in a file of its own beside the log. A log that has less lost its end, which
// is noticed by it before this member votes again.
type Word struct {
	// RaftID is the member's, 0 without a file.
	RaftID uint64 `json:"raft_id,string"`
	// Term is the newest that it took part in, Vote whom it voted for there.
	Term uint64 `json:"term"`
	Vote uint64 `json:"vote,string"`
	// Agreed is an entry up to which the log is agreed. It may be older than the newest one.
	Agreed uint64 `json:"agreed"`
	// Alone says that nobody else has a vote.
	Alone bool `json:"alone,omitempty"`
	// Lost says that the log was found to lack entries which this member had acknowledged: it
	// takes part again only as a new member.
	Lost bool `json:"lost,omitempty"`
}

const (
	wordFile = "word.json"
	// wordAfter is how long entries are agreed before the word says so at the latest. Votes are
	// noted before they are given.
	wordAfter = time.Second
)

// LoadWord returns the word of the member whose log is in dir, an empty one without a file.
func LoadWord(dir string) (Word, error) {
	var w Word
	data, err := os.ReadFile(filepath.Join(dir, wordFile))
	if errors.Is(err, fs.ErrNotExist) {
		return w, nil
	}
	if err == nil {
		err = json.Unmarshal(data, &w)
	}
	if err != nil {
		return Word{}, fmt.Errorf("read %s: %w", filepath.Join(dir, wordFile), err)
	}
	return w, nil
}

func (w Word) save(dir string) error {
	data, err := json.Marshal(w)
	if err != nil {
		return fmt.Errorf("write %s: %w", wordFile, err)
	}
	return atomicfile.Write(filepath.Join(dir, wordFile), data, 0o600)
}

func forgetWord(dir string) error {
	if err := os.Remove(filepath.Join(dir, wordFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("forget raft member: %w", err)
	}
	return nil
}

// keeps reports whether a log that ends with the entry last and has the state hard has all that the
// others count on.
func (w Word) keeps(last uint64, hard *raftpb.HardState) bool {
	voted := w.Term == hard.GetTerm() && w.Vote != raft.None && w.Vote != hard.GetVote()
	return w.Agreed <= last && w.Term <= hard.GetTerm() && !voted
}

// nextWord returns the word that is to be written with what raft wants kept, nil if it can wait or has not changed:
// votes are noted before they are given, how far entries are agreed a little later, and so is what could not be written.
func (m *member) nextWord(msgs []*raftpb.Message) *Word {
	hard, _, err := m.storage.InitialState()
	if err != nil {
		return nil // never by its contract
	}
	for _, msg := range msgs {
		if next := hardState(msg); next != nil {
			hard = next
		}
	}
	w := Word{RaftID: m.id, Term: hard.GetTerm(), Vote: hard.GetVote(), Agreed: min(hard.GetCommit(), m.last), Alone: m.alone()}
	switch {
	case w == m.word:
		return nil
	case !m.wordNow && w.Term == m.tried.Term && w.Vote == m.tried.Vote && w.Alone == m.tried.Alone:
		if !m.wordDue {
			m.wordDue = true
			m.wordTimer.Reset(wordAfter)
		}
		return nil
	}
	m.tried, m.wordDue, m.wordNow = w, false, false
	return &w
}
