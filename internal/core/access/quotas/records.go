package quotas

import (
	"cmp"
	"io"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

func records() store.Collection[*skepv1.StackLimit] {
	return store.Collection[*skepv1.StackLimit]{
		Kind:        model.LimitKind,
		Description: "what the services of a stack may ask for, set by skep limit",
	}
}

// Find returns the limits of a stack, nil if it has none.
func Find(s *store.Snapshot, stack string) *skepv1.StackLimit {
	return records().Get(s.Whole(), stack)
}

// All returns all limits, sorted by stack.
func All(s *store.Snapshot) []*skepv1.StackLimit {
	all := records().List(s.Whole(), "")
	slices.SortFunc(all, func(a, b *skepv1.StackLimit) int { return cmp.Compare(a.GetStack(), b.GetStack()) })
	return all
}

// Concerns reports whether an event may change a quota, or what counts toward it.
func Concerns(e model.Event) bool {
	return records().Concerns(e) || teams.Concerns(e)
}

// Put creates or replaces the limits of a stack. IDs are taken from random.
func Put(tx *store.Tx, random io.Reader, l *skepv1.StackLimit) error {
	return records().Put(tx, random, stackname.Key(l.GetStack()), l)
}

// Remove deletes the limits of a stack.
func Remove(tx *store.Tx, stack string) error {
	r := records().Resource(tx.Snapshot(), stack)
	if r == nil {
		return model.Errorf(model.NotFound, "stack %s has no limits: `skep limit ls` lists the stacks with limits", stack)
	}
	return tx.Remove(model.Resources, r.GetId())
}
