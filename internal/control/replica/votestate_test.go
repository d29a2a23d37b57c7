package replica

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// The sample in docs/format/raft.md is read and written as it stands there.
func TestVoteStateFormat(t *testing.T) {
	page, err := os.ReadFile("../../../docs/format/raft.md")
	if err != nil {
		t.Fatal(err)
	}
	_, sample, _ := strings.Cut(string(page), "```word\n")
	sample, _, _ = strings.Cut(sample, "\n```")
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, voteStateFile), []byte(sample), 0o600); err != nil {
		t.Fatal(err)
	}
	w, err := LoadVoteState(dir)
	if want := (VoteState{RaftID: 1193046, Term: 7, Vote: 1193046, Agreed: 10250}); err != nil || w != want {
		t.Errorf("read %+v, %v", w, err)
	}
	if err := w.save(dir); err != nil {
		t.Fatal(err)
	}
	if written, err := os.ReadFile(filepath.Join(dir, voteStateFile)); err != nil || string(written) != sample {
		t.Errorf("wrote %s, %v", written, err)
	}
}

func TestVoteStateKeeps(t *testing.T) {
	hard := func(term, vote uint64) *raftpb.HardState { return &raftpb.HardState{Term: new(term), Vote: new(vote)} }
	w := VoteState{RaftID: 1, Term: 7, Vote: 2, Agreed: 100}
	for name, tt := range map[string]struct {
		last uint64
		hard *raftpb.HardState
		want bool
	}{
		"as it was":    {100, hard(7, 2), true},
		"newer":        {120, hard(9, 0), true},
		"shorter":      {99, hard(7, 2), false},
		"older term":   {100, hard(6, 2), false},
		"another vote": {100, hard(7, 3), false},
		"no vote":      {100, hard(7, 0), false},
	} {
		if got := w.keeps(tt.last, tt.hard); got != tt.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
