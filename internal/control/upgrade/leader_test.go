package upgrade_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/upgrade"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/migrate"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

const older, newer, silent = feature.LevelPrevious, feature.LevelNewest, 0

// raft records what a Leader does. Voter 1 is the leader itself.
type raft struct {
	*replica.Memory

	voters []replica.Voter
	// refuses is the voter to which a transfer fails, and entries the number of writes that succeed.
	refuses uint64
	entries int
	calls   []string
}

func (r *raft) note(format string, args ...any) {
	r.calls = append(r.calls, fmt.Sprintf(format, args...))
}

func (r *raft) PollVoters(context.Context) ([]replica.Voter, error) { return r.voters, nil }

func (r *raft) TransferLeadershipTo(_ context.Context, id uint64) error {
	r.note("transfer to %d", id)
	if id == r.refuses {
		return errors.New("timed out")
	}
	return nil
}

func (r *raft) RemoveMember(_ context.Context, id uint64) error {
	r.note("remove %d", id)
	return nil
}

func (r *raft) StepDown(context.Context) error {
	r.note("step down")
	return nil
}

func (r *raft) Migrate(ctx context.Context, fn func(*store.Tx) error) (*store.Snapshot, error) {
	if r.entries == 0 {
		return nil, model.ErrNoLeader
	}
	r.entries--
	return r.Update(ctx, fn)
}

// newLeader returns the leader of voters with some levels. The voter with the number demoted is being demoted.
func newLeader(t *testing.T, demoted int, levels ...feature.Level) (*upgrade.Leader, *raft) {
	t.Helper()
	r, objects := &raft{entries: 1000}, []model.Object{fixture.Cluster()}
	for i, level := range levels {
		n := fixture.SkepNode(fmt.Sprint("m", i+1), api.NodeRole_MANAGER, "1.2.0", fmt.Sprint(level))
		if i+1 == demoted {
			n.Spec.DesiredRole = api.NodeRole_WORKER
		}
		objects = append(objects, n)
		r.voters = append(r.voters, replica.Voter{RaftID: uint64(i + 1), NodeID: n.GetId(), Level: level})
	}
	r.Memory = fixture.NewState(t, objects...)
	return &upgrade.Leader{Raft: r, BackUp: func(context.Context) { r.note("back up") }, Log: slog.New(slog.DiscardHandler)}, r
}

func wantTerm(t *testing.T, l *upgrade.Leader, r *raft, migrates bool, calls ...string) {
	t.Helper()
	r.calls = nil
	mayLead, err := l.Prepare(t.Context())
	if err != nil || mayLead != migrates || migrate.Pending(r.View()) == migrates {
		t.Errorf("may lead: %v, pending: %v, error: %v", mayLead, migrate.Pending(r.View()), err)
	}
	if diff := cmp.Diff(calls, r.calls); diff != "" {
		t.Errorf("calls (-want +got):\n%s", diff)
	}
}

func TestPrepare(t *testing.T) {
	for name, c := range map[string]struct {
		levels   []feature.Level
		demoted  int
		refuses  uint64
		migrates bool
		calls    []string
	}{
		"alone":                       {levels: []feature.Level{newer}, migrates: true, calls: []string{"back up"}},
		"an older voter":              {levels: []feature.Level{newer, newer, older}, calls: []string{"transfer to 3"}},
		"one that states no level":    {levels: []feature.Level{newer, feature.LevelBase, newer}, calls: []string{"transfer to 2"}},
		"a dead voter":                {levels: []feature.Level{newer, newer, silent}, migrates: true, calls: []string{"back up"}},
		"the first transfer fails":    {levels: []feature.Level{newer, older, older}, refuses: 2, calls: []string{"transfer to 2", "transfer to 3"}},
		"it fails beside a quorum":    {levels: []feature.Level{newer, newer, older}, refuses: 3, migrates: true, calls: []string{"transfer to 3", "back up"}},
		"it fails without a quorum":   {levels: []feature.Level{newer, older, silent}, refuses: 2, calls: []string{"transfer to 2", "step down"}},
		"half is no quorum":           {levels: []feature.Level{newer, newer, silent, silent}, calls: []string{"step down"}},
		"the older one is demoted":    {levels: []feature.Level{newer, older}, demoted: 2, migrates: true, calls: []string{"remove 2", "back up"}},
		"one of two older is demoted": {levels: []feature.Level{newer, older, older}, demoted: 2, calls: []string{"transfer to 3"}},
	} {
		t.Run(name, func(t *testing.T) {
			l, r := newLeader(t, c.demoted, c.levels...)
			r.refuses = c.refuses
			wantTerm(t, l, r, c.migrates, c.calls...)
		})
	}
}

func TestLeadershipReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, r := newLeader(t, 0, newer, newer, older)
		wantTerm(t, l, r, false, "transfer to 3")
		time.Sleep(11 * time.Second)
		wantTerm(t, l, r, false, "transfer to 3")
		time.Sleep(9 * time.Second)
		wantTerm(t, l, r, true, "back up")
		wantTerm(t, l, r, true)
	})
}

// Once the level has risen, the next leader neither hands over nor backs up a state that is half migrated.
func TestNextLeaderResumes(t *testing.T) {
	l, r := newLeader(t, 0, newer, newer, silent)
	r.entries = 2
	if mayLead, err := l.Prepare(t.Context()); mayLead || model.KindOf(err) != model.Unavailable {
		t.Fatalf("may lead: %v, error: %v", mayLead, err)
	}
	r.entries, r.voters[2].Level = 1000, older
	wantTerm(t, l, r, true)
}

func TestRefusalNamesOlderManagers(t *testing.T) {
	l, r := newLeader(t, 0, newer, newer, older)
	err := upgrade.Refusal(r.View())
	if model.KindOf(err) != model.Unavailable || !strings.Contains(err.Error(), "upgrade hostm3 (1.2.0) with `skep nodes upgrade`") {
		t.Errorf("before the migration: %v", err)
	}
	r.voters[2].Level = silent
	wantTerm(t, l, r, true, "back up")
	if err := upgrade.Refusal(r.View()); err != nil {
		t.Errorf("after the migration: %v", err)
	}
}

func TestLargeRecordsTakeSeveralEntries(t *testing.T) {
	l, r := newLeader(t, 0, newer)
	for i := range 40 {
		record := &skepv1.GitRecord{Source: &skepv1.GitSource{Stack: fmt.Sprint("s", i)}, Status: &skepv1.GitStatus{Output: strings.Repeat("x", 100<<10)}}
		put := func(tx *store.Tx) error {
			return gitsource.Records().Put(tx, rand.Reader, record.GetSource().GetStack(), record)
		}
		if _, err := r.Update(t.Context(), put); err != nil {
			t.Fatal(err)
		}
	}
	wantTerm(t, l, r, true, "back up")
}

func TestDockerEngineIsNoOlderManager(t *testing.T) {
	l, r := newLeader(t, 0, newer, newer, feature.LevelBase)
	if _, err := r.Update(t.Context(), func(tx *store.Tx) error {
		engine := model.Clone(tx.Snapshot().Node("m3"))
		engine.Description.Engine.Plugins = nil
		return tx.Update(engine)
	}); err != nil {
		t.Fatal(err)
	}
	wantTerm(t, l, r, true, "back up")
	if behind := upgrade.Overview(r.View()).GetWaitsFor(); len(behind) > 0 {
		t.Errorf("the swarm waits for %q", behind)
	}
}
