package scope_test

import (
	"crypto/rand"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestEventsInScope(t *testing.T) {
	ctx, _, state := fixture.Teams(t)
	whole, err := state.Update(t.Context(), func(tx *store.Tx) error {
		var entries []timeline.Entry
		for _, e := range []*skepv1.Event{
			{Text: "own removed service", Service: "shop_gone"},
			{Text: "own stack", Stack: "shop"},
			{Text: "own secret", Secret: "shop_key"},
			{Text: "node", Type: "node-down", Node: "n1"},
			{Text: "other service on a node", Service: "blog_web", Node: "n1"},
			{Text: "other removed service with a false label", Service: "blog_gone", Stack: "shop"},
			{Text: "other stack", Stack: "blog"},
			{Text: "other secret", Secret: "blog_key"},
			{Text: "volume without a service", Volume: "data", Node: "n1"},
			{Text: "host without a route", Host: "blog.test"},
		} {
			entries = append(entries, timeline.Entry{Event: e, Index: 1000})
		}
		return timeline.Append(tx, rand.Reader, entries, 0, "n1")
	})
	if err != nil {
		t.Fatal(err)
	}
	s, err := scope.View(ctx, whole)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, e := range timeline.List(s, timeline.Query{}) {
		got = append(got, e.GetText())
	}
	if diff := cmp.Diff([]string{"node", "own secret", "own stack", "own removed service"}, got); diff != "" {
		t.Error(diff)
	}
	for r := range s.Below(model.EventsKind) {
		t.Errorf("the user can read the record %s", model.NameOf(r))
	}
}
