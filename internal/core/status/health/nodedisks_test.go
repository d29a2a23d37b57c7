package health_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
)

func TestRepairIsANote(t *testing.T) {
	w := newWorld(t, nil)
	w.add(0, 1, "n1", running, running)
	w.node(1, "n2", func(n *api.Node) {
		n.Description.Engine.Labels[nodespec.RepairLabel+"raft"] = nodespec.Incident{Time: at(1), Subject: "the raft log"}.Label()
	})
	r := health.Evaluate(w.input(60), at(60))
	if notes := r.GetNotes(); len(r.GetProblems()) > 0 ||
		!strings.Contains(fmt.Sprint(notes), "node n2 recently set aside what was damaged: the raft log.") {
		t.Errorf("problems %q, notes %v", r.GetProblems(), notes)
	}
}

func TestAutoPruneIsNotAdvisedInVain(t *testing.T) {
	w := newWorld(t, nil)
	w.node(1, "n2", func(n *api.Node) {
		n.Description.Engine.Labels[nodespec.LacksLabel+nodespec.LacksSpace] = "the disk is full (volumes 2GB)"
	})
	tx := store.Begin(w.state, w.state.Index()+1, at(2))
	w.state = tx.Commit(w.state.Index() + 1)
	problems := strings.Join(health.Evaluate(w.input(60), at(60)).GetProblems(), " ")
	if !strings.Contains(problems, "the disk is full") || strings.Contains(problems, "auto-prune") {
		t.Error(problems)
	}
}

func TestAutoPruneIsAdvised(t *testing.T) {
	w := newWorld(t, nil)
	w.add(0, 1, "n1", running, running)
	w.node(1, "n2", func(n *api.Node) {
		n.Description.Engine.Labels[nodespec.LacksLabel+nodespec.LacksSpace] = "the disk is full (unused pulled images 2GB)"
	})
	random := rand.NewChaCha8([32]byte{})
	for _, on := range []bool{false, true} {
		tx := store.Begin(w.state, w.state.Index()+1, at(2))
		if err := imagecopies.SetAutoPrune(tx, random, on); err != nil {
			t.Fatal(err)
		}
		w.state = tx.Commit(w.state.Index() + 1)
		r := health.Evaluate(w.input(60), at(60))
		advised := strings.Contains(strings.Join(r.GetProblems(), " "), "`skep disk auto-prune on`")
		if advised == on {
			t.Errorf("with auto-prune %v, the problems are %q", on, r.GetProblems())
		}
	}
}
