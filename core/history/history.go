// Package history remembers how services and stacks were. Each change of a service is a resource of a kind of its
// own, and the oldest ones make room. What a stack was follows from what its services were.
//
// The functions read an immutable snapshot or write within a transaction, and keep no state. Who asked for a
// change is found out elsewhere.
package history

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"iter"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/model"
	"github.com/skep-dev/skep/core/store"
)

// Kept is how many revisions of a service are remembered.
const Kept = 10

// ServiceLabel is on the resource of a revision, and names the service; StackLabel on that of a stack.
const (
	ServiceLabel = "service"
	StackLabel   = "stack"
)

// Revision is how a service was from one change to the next.
type Revision struct {
	Number uint64
	Spec   *api.ServiceSpec // without credentials of registries
	At     *timestamppb.Timestamp
	Who    string // "" if that is not known
	// Incomplete is set if the revision was replaced or rolled back before its update had succeeded.
	Incomplete bool

	stack   uint64 // the revision of its stack that it belongs to
	removed bool   // the service ended with it
}

// place returns the resource that has a revision: each takes the place of the one that is Kept older.
func place(s *store.Snapshot, serviceID string, number uint64) (r *api.Resource, name string) {
	name = model.RevisionKind + "/" + serviceID + "/" + strconv.FormatUint(number%Kept, 10)
	r, _ = s.Get(model.Resources, s.IDByName(model.Resources, name)).(*api.Resource)
	return r, name
}

// Of returns the revisions of a service that the swarm remembers, the newest first.
func Of(s *store.Snapshot, serviceID string) []Revision {
	var list []Revision
	for i := range uint64(Kept) {
		r, _ := place(s, serviceID, i)
		if revision, ok := decode(r); ok {
			list = append(list, revision)
		}
	}
	slices.SortFunc(list, func(a, b Revision) int { return cmp.Compare(b.Number, a.Number) })
	return list
}

// All returns the revisions of all services in no order, also of removed services that a stack can return to.
func All(s *store.Snapshot) iter.Seq[Revision] {
	return func(yield func(Revision) bool) {
		for r := range s.Below(model.RevisionKind) {
			if revision, ok := decode(r); ok && !yield(revision) {
				return
			}
		}
	}
}

func decode(r *api.Resource) (Revision, bool) {
	stored, spec := new(skepv1.ServiceRevision), new(api.ServiceSpec)
	if r.GetKind() != model.RevisionKind || r.GetPayload().UnmarshalTo(stored) != nil || proto.Unmarshal(stored.GetSpec(), spec) != nil {
		return Revision{}, false
	}
	return Revision{
		Number: stored.GetNumber(), Spec: spec, At: stored.GetAt(), Who: stored.GetWho(), Incomplete: stored.GetIncomplete(),
		stack: stored.GetStackRevision(), removed: stored.GetRemoved(),
	}, true
}

// Current returns which of its revisions a service has, -1 if it has none of them. It need not be the newest:
// leaders before 0.6.0 did not record automatic rollbacks.
func Current(service *api.Service, list []Revision) int {
	return slices.IndexFunc(list, func(r Revision) bool { return Same(r.Spec, service.GetSpec()) })
}

// Changes says what differs between two specifications of a service, with the networks' names.
func Changes(s *store.Snapshot, from, to *api.ServiceSpec) []model.SpecChange {
	name := func(id string) string { return cmp.Or(s.Network(id).GetSpec().GetAnnotations().GetName(), id) }
	return model.SpecChanges(model.Normal(from), model.Normal(to), name)
}

// Record notes what a transaction did to services, and who asked for it.
func Record(tx *store.Tx, who string) error {
	for _, e := range slices.Clone(tx.Events()) {
		before, _ := e.Old.(*api.Service)
		after, _ := e.New.(*api.Service)
		switch {
		case before == nil && after == nil:
		case after == nil:
			if err := leave(tx, before, who); err != nil {
				return err
			}
		case before == nil || !Same(before.GetSpec(), after.GetSpec()):
			if err := add(tx, before, after, who); err != nil {
				return err
			}
		}
	}
	return nil
}

// AutomaticRollback is the author of the revisions that [RecordRollbacks] writes.
const AutomaticRollback = "automatic rollback"

// RecordRollbacks records the failed updates that the leader rolled back in a transaction.
func RecordRollbacks(tx *store.Tx) error {
	for _, e := range tx.Events() {
		before, _ := e.Old.(*api.Service)
		after, _ := e.New.(*api.Service)
		if before.GetPreviousSpec() == nil || after == nil || after.GetPreviousSpec() != nil || !tx.Snapshot().Allows(model.LevelPolicies) {
			continue // only an automatic rollback clears the previous spec
		}
		if err := add(tx, before, after, AutomaticRollback); err != nil {
			return err
		}
	}
	return nil
}

// add remembers a change of a service. The first one that is remembered brings with it how the service was
// before.
func add(tx *store.Tx, before, after *api.Service, who string) error {
	var newest uint64
	if known := Of(tx.Snapshot(), after.GetId()); len(known) > 0 {
		newest = known[0].Number
		if err := markIncomplete(tx, before, known); err != nil {
			return err
		}
	} else if before != nil {
		newest = 1
		if err := put(tx, after, Revision{Number: newest, Spec: before.GetSpec(), At: before.GetMeta().GetUpdatedAt()}); err != nil {
			return err
		}
	}
	if before != nil && stackOf(before.GetSpec()) != stackOf(after.GetSpec()) {
		if err := move(tx, before); err != nil {
			return err
		}
	}
	stack, err := enter(tx, after, who, false)
	if err != nil {
		return err
	}
	return put(tx, after, Revision{Number: newest + 1, Spec: after.GetSpec(), At: timestamppb.New(tx.Now()), Who: who, stack: stack})
}

// markIncomplete marks the current revision of a service that is being replaced, unless it has run.
func markIncomplete(tx *store.Tx, service *api.Service, known []Revision) error {
	i := Current(service, known)
	if i < 0 || !tx.Snapshot().Allows(model.LevelSafety) || !Incomplete(tx.Snapshot(), service, tx.Now()) {
		return nil
	}
	known[i].Incomplete = true
	return put(tx, service, known[i])
}

func put(tx *store.Tx, service *api.Service, r Revision) error {
	spec, err := proto.Marshal(bare(r.Spec))
	if err != nil {
		return model.Wrap(model.Invalid, err, "remember a service")
	}
	payload, err := anypb.New(&skepv1.ServiceRevision{
		Number: r.Number, Spec: spec, At: r.At, Who: r.Who, StackRevision: r.stack, Removed: r.removed, Incomplete: r.Incomplete,
	})
	if err != nil {
		return model.Wrap(model.Internal, err, "remember a service")
	}
	old, name := place(tx.Snapshot(), service.GetId(), r.Number)
	if old != nil {
		forgotten, _ := decode(old)
		old = model.Clone(old)
		old.Kind, old.Payload = model.RevisionKind, payload
		if err := tx.Update(old); err != nil {
			return err
		}
		return releaseConfigs(tx, forgotten.Spec)
	}
	if err := tx.DefineKind(ids(model.RevisionKind), model.RevisionKind, "how services were before, shown by skep history"); err != nil {
		return err
	}
	id, err := model.NewID(ids(name))
	if err != nil {
		return err
	}
	a := &api.Annotations{Name: name, Labels: map[string]string{ServiceLabel: service.GetSpec().GetAnnotations().GetName()}}
	return tx.Create(&api.Resource{Id: id, Annotations: a, Kind: model.RevisionKind, Payload: payload})
}

// ids is what the id of a thing with a unique name is made of.
func ids(name string) *bytes.Reader {
	sum := sha256.Sum256([]byte(name))
	return bytes.NewReader(sum[:])
}

func forget(tx *store.Tx, serviceID string) error {
	for i := range uint64(Kept) {
		if r, _ := place(tx.Snapshot(), serviceID, i); r != nil {
			if err := tx.Remove(model.Resources, r.GetId()); err != nil {
				return err
			}
		}
	}
	return nil
}

// bare returns a specification without the credentials for its image.
func bare(spec *api.ServiceSpec) *api.ServiceSpec {
	if spec.GetTask().GetContainer().GetPullOptions() == nil {
		return spec
	}
	spec = model.Clone(spec)
	spec.GetTask().GetContainer().PullOptions = nil
	return spec
}
