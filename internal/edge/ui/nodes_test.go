package ui_test

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

func TestNodeIsDrainedOnlyWithoutTasks(t *testing.T) {
	n, db := node("n1"), service("db", 1)
	n.Spec.Availability = api.NodeSpec_DRAIN
	b := newBench(t, n, db, task("t1", db, 1, api.TaskState_RUNNING))
	wantEverywhere := func(texts ...string) {
		t.Helper()
		for _, path := range []string{"overview", "nodes", "nodes?view=map", "node?name=host-n1", "search?q=host-n1"} {
			wantTexts(t, b.page(t, path), texts...)
		}
	}
	report := func(state api.TaskState) {
		b.change(t, func(tx *store.Tx) error {
			next := model.Clone(tx.Snapshot().Task("t1"))
			next.DesiredState, next.Status.State = api.TaskState_SHUTDOWN, state
			return tx.Update(next)
		})
	}
	wantEverywhere("Draining", "!Drained")
	report(api.TaskState_RUNNING) // it is still stopping
	wantEverywhere("Draining", "!Drained")
	report(api.TaskState_SHUTDOWN)
	wantEverywhere("Drained", "!Draining")
}
