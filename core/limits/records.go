package limits

import (
	"cmp"
	"io"
	"slices"

	"google.golang.org/protobuf/types/known/anypb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/model"
	"github.com/skep-dev/skep/core/stackname"
	"github.com/skep-dev/skep/core/store"
)

func name(stack string) string { return model.LimitKind + "/" + stackname.Key(stack) }

func find(s *store.Snapshot, stack string) *api.Resource {
	r, _ := s.Get(model.Resources, s.IDByName(model.Resources, name(stack))).(*api.Resource)
	return r
}

func read(r *api.Resource) *skepv1.StackLimit {
	l := new(skepv1.StackLimit)
	if r.GetKind() != model.LimitKind || r.GetPayload().UnmarshalTo(l) != nil {
		return nil
	}
	return l
}

// Find returns the limits of a stack, nil if it has none.
func Find(s *store.Snapshot, stack string) *skepv1.StackLimit { return read(find(s.Whole(), stack)) }

// All returns all limits, by stack.
func All(s *store.Snapshot) []*skepv1.StackLimit {
	var all []*skepv1.StackLimit
	for r := range s.Whole().Below(model.LimitKind) {
		if l := read(r); l != nil {
			all = append(all, l)
		}
	}
	slices.SortFunc(all, func(a, b *skepv1.StackLimit) int { return cmp.Compare(a.GetStack(), b.GetStack()) })
	return all
}

// Concerns reports whether a change is one of limits.
func Concerns(e model.Event) bool {
	old, _ := e.Old.(*api.Resource)
	updated, _ := e.New.(*api.Resource)
	return old.GetKind() == model.LimitKind || updated.GetKind() == model.LimitKind
}

// Put keeps the limits of a stack, in the place of those that are there. Ids are taken from random.
func Put(tx *store.Tx, random io.Reader, l *skepv1.StackLimit) error {
	payload, err := anypb.New(l)
	if err != nil {
		return model.Wrap(model.Internal, err, "write the limits of a stack")
	}
	return tx.SetNamed(random, model.LimitKind, name(l.GetStack()), "what the services of a stack may ask for, set by skep limit", payload)
}

// Remove lifts the limits of a stack.
func Remove(tx *store.Tx, stack string) error {
	r := find(tx.Snapshot(), stack)
	if r == nil {
		return model.Errorf(model.NotFound, "stack %s has no limits: `skep limit ls` lists those that have", stack)
	}
	return tx.Remove(model.Resources, r.GetId())
}
