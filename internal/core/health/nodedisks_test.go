package health_test

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/health"
	"github.com/skep-dev/skep/internal/core/imagecopies"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/releasedefaults"
	"github.com/skep-dev/skep/internal/core/store"
)

func TestRepairIsANote(t *testing.T) {
	w := newWorld(t, nil)
	w.add(0, 1, "n1", running, running)
	w.node(1, "n2", func(n *api.Node) {
		n.Description.Engine.Labels[nodespec.RepairLabel+"raft"] = nodespec.Incident{Time: at(1), Subject: "the raft log"}.Label()
	})
	r := health.Evaluate(w.input(60), at(60))
	if notes := r.GetNotes(); len(r.GetProblems()) > 0 || len(notes) != 1 ||
		!strings.HasPrefix(notes[0].GetText(), "node n2 recently set aside what was damaged: the raft log.") {
		t.Errorf("problems %q, notes %v", r.GetProblems(), notes)
	}
}

func TestAutoPruneIsNotAdvisedInVain(t *testing.T) {
	w := newWorld(t, nil)
	w.node(1, "n2", func(n *api.Node) {
		n.Description.Engine.Labels[nodespec.LacksLabel+nodespec.LacksSpace] = "the disk is full (volumes 2GB)"
	})
	tx := store.Begin(w.state, w.state.Index()+1, at(2))
	if err := tx.RaiseLevel(rand.NewChaCha8([32]byte{}), feature.LevelRecovery, ""); err != nil {
		t.Fatal(err)
	}
	w.state = tx.Commit(w.state.Index() + 1)
	problems := strings.Join(health.Evaluate(w.input(60), at(60)).GetProblems(), " ")
	if !strings.Contains(problems, "the disk is full") || strings.Contains(problems, "auto-prune") {
		t.Error(problems)
	}
}

func TestNewDefaultsAreOffered(t *testing.T) {
	w := newWorld(t, nil)
	w.add(0, 1, "n1", running, running)
	w.node(1, "n2", func(n *api.Node) {
		n.Description.Engine.Labels[nodespec.LacksLabel+nodespec.LacksSpace] = "the disk is full (unused pulled images 2GB)"
		n.Description.Engine.Labels[feature.LevelLabel] = strconv.Itoa(int(feature.LevelSafeguards))
	})
	random := rand.NewChaCha8([32]byte{})
	for _, step := range []struct {
		name            string
		write           func(*store.Tx) error
		inNote, problem bool
	}{
		{"before the level", func(*store.Tx) error { return nil }, false, false},
		{"upgraded", func(tx *store.Tx) error { return tx.RaiseLevel(random, feature.LevelRecovery, "") }, true, true},
		{"kept", func(tx *store.Tx) error { return releasedefaults.Set(tx, random, releasedefaults.Base) }, false, true},
		{"off", func(tx *store.Tx) error { return imagecopies.SetAutoPrune(tx, random, false) }, false, true},
		{"on", func(tx *store.Tx) error { return imagecopies.SetAutoPrune(tx, random, true) }, false, false},
	} {
		tx := store.Begin(w.state, w.state.Index()+1, at(2))
		if err := step.write(tx); err != nil {
			t.Fatal(err)
		}
		w.state = tx.Commit(w.state.Index() + 1)
		r := health.Evaluate(w.input(60), at(60))
		advised := strings.Contains(strings.Join(r.GetProblems(), " "), "`skep disk auto-prune on`")
		if advised != step.problem || strings.Contains(fmt.Sprint(r.GetNotes()), releasedefaults.Command) != step.inNote {
			t.Errorf("%s: problems %q, notes %v", step.name, r.GetProblems(), r.GetNotes())
		}
	}
}
