package history

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/model"
	"github.com/skep-dev/skep/core/stackname"
	"github.com/skep-dev/skep/core/store"
)

const (
	// together is how far apart changes of a stack's services can be that are one change of the stack: tools
	// deploy one service after another, and may wait for each.
	together = 2 * time.Minute
	// keptRemoved is how many removed services of a stack are remembered.
	keptRemoved = 10
)

// StackRevision is which services a stack had from one change to the next.
type StackRevision struct {
	Number uint64
	At     *timestamppb.Timestamp // of the last change that belongs to it
	Who    string
	Specs  []*api.ServiceSpec // by name, without credentials of registries
	// Incomplete is set if one of Specs never ran.
	Incomplete bool
}

// OfStack returns the revisions of a stack of which the swarm remembers all services, the newest first.
func OfStack(s *store.Snapshot, stack string) []StackRevision {
	_, record := stackRecord(s, stack)
	var members [][]Revision
	numbers := map[uint64]*StackRevision{}
	for _, m := range record.GetMembers() {
		list := slices.DeleteFunc(Of(s, m.GetServiceId()), func(r Revision) bool { return stackOf(r.Spec) != stack })
		if len(list) == 0 {
			continue
		}
		members = append(members, list)
		for _, r := range list {
			if n := numbers[r.stack]; n == nil || r.At.AsTime().After(n.At.AsTime()) {
				numbers[r.stack] = &StackRevision{Number: r.stack, At: r.At, Who: r.Who}
			}
		}
	}
	var out []StackRevision
	for _, r := range numbers {
		whole := true
		for _, list := range members {
			at := slices.IndexFunc(list, func(one Revision) bool { return one.stack <= r.Number })
			switch {
			case at < 0:
				whole = whole && list[len(list)-1].Number == 1 // it came later; else nobody knows what it was
			case !list[at].removed:
				r.Specs = append(r.Specs, list[at].Spec)
				r.Incomplete = r.Incomplete || list[at].Incomplete
			}
		}
		if whole {
			slices.SortFunc(r.Specs, func(a, b *api.ServiceSpec) int {
				return cmp.Compare(a.GetAnnotations().GetName(), b.GetAnnotations().GetName())
			})
			out = append(out, *r)
		}
	}
	slices.SortFunc(out, func(a, b StackRevision) int { return cmp.Compare(b.Number, a.Number) })
	return out
}

// CurrentOfStack returns which of its revisions a stack has, -1 if none of them.
func CurrentOfStack(s *store.Snapshot, stack string, list []StackRevision) int {
	now := map[string]*api.ServiceSpec{}
	for service := range s.Services() {
		if stackOf(service.GetSpec()) == stack {
			now[service.GetSpec().GetAnnotations().GetName()] = model.Normal(bare(service.GetSpec()))
		}
	}
	return slices.IndexFunc(list, func(r StackRevision) bool {
		return len(r.Specs) == len(now) && !slices.ContainsFunc(r.Specs, func(spec *api.ServiceSpec) bool {
			return !proto.Equal(model.Normal(spec), now[spec.GetAnnotations().GetName()])
		})
	})
}

func stackOf(spec *api.ServiceSpec) string { return stackname.FromLabel(spec.GetAnnotations()) }

// stackRecord returns what is remembered of a stack as a whole, and the resource that has it; nil if nothing is.
func stackRecord(s *store.Snapshot, stack string) (*api.Resource, *skepv1.StackHistory) {
	r, _ := s.Get(model.Resources, s.IDByName(model.Resources, model.StackKind+"/"+stack)).(*api.Resource)
	record := new(skepv1.StackHistory)
	if r.GetKind() != model.StackKind || r.GetPayload().UnmarshalTo(record) != nil {
		return r, nil
	}
	return r, record
}

// enter notes that a service of a stack changes, and returns the stack's revision to which that belongs: the newest one,
// if the same person has just begun it and it has not changed this service yet.
func enter(tx *store.Tx, service *api.Service, who string, removed bool) (uint64, error) {
	stack := stackOf(service.GetSpec())
	if stack == "" {
		return 0, nil
	}
	resource, record := stackRecord(tx.Snapshot(), stack)
	if record == nil {
		record = new(skepv1.StackHistory)
	}
	at := slices.IndexFunc(record.GetMembers(), func(m *skepv1.StackMember) bool { return m.GetServiceId() == service.GetId() })
	if at < 0 {
		at = len(record.GetMembers())
		record.Members = append(record.Members, &skepv1.StackMember{ServiceId: service.GetId()})
	}
	member := record.GetMembers()[at]
	if record.GetNewest() == 0 || record.GetWho() != who || member.GetChanged() == record.GetNewest() || tx.Now().Sub(record.GetAt().AsTime()) > together {
		record.Newest++
	}
	record.At, record.Who, member.Changed, member.Removed = timestamppb.New(tx.Now()), who, record.GetNewest(), removed
	return record.GetNewest(), keepStack(tx, stack, resource, record)
}

// move forgets that a service was in a stack: it has the label of another one.
func move(tx *store.Tx, before *api.Service) error {
	stack := stackOf(before.GetSpec())
	resource, record := stackRecord(tx.Snapshot(), stack)
	if record == nil {
		return nil
	}
	record.Members = slices.DeleteFunc(record.GetMembers(), func(m *skepv1.StackMember) bool { return m.GetServiceId() == before.GetId() })
	if err := keepStack(tx, stack, resource, record); err != nil {
		return err
	}
	return clean(tx, stack)
}

// leave notes that a service was removed. It is forgotten with its stack, at once if it had none.
func leave(tx *store.Tx, service *api.Service, who string) error {
	stack := stackOf(service.GetSpec())
	if stack == "" {
		return forget(tx, service.GetId())
	}
	number, err := enter(tx, service, who, true)
	if err != nil {
		return err
	}
	known := Of(tx.Snapshot(), service.GetId())
	if len(known) == 0 { // it was made before the swarm remembered
		before := Revision{Number: 1, Spec: service.GetSpec(), At: service.GetMeta().GetUpdatedAt()}
		if err := put(tx, service, before); err != nil {
			return err
		}
		known = []Revision{before}
	}
	gone := Revision{Number: known[0].Number + 1, Spec: service.GetSpec(), At: timestamppb.New(tx.Now()), Who: who, stack: number, removed: true}
	if err := put(tx, service, gone); err != nil {
		return err
	}
	return clean(tx, stack)
}

// clean forgets a stack without services, and the first removed ones of a stack that had many.
func clean(tx *store.Tx, stack string) error {
	resource, record := stackRecord(tx.Snapshot(), stack)
	removed := slices.DeleteFunc(slices.Clone(record.GetMembers()), func(m *skepv1.StackMember) bool { return !m.GetRemoved() })
	slices.SortStableFunc(removed, func(a, b *skepv1.StackMember) int { return cmp.Compare(b.GetChanged(), a.GetChanged()) })
	over := removed[min(len(removed), keptRemoved):]
	if len(removed) == len(record.GetMembers()) {
		over = removed
	}
	for _, m := range over {
		if err := forget(tx, m.GetServiceId()); err != nil {
			return err
		}
	}
	switch {
	case len(over) == len(record.GetMembers()):
		return tx.Remove(model.Resources, resource.GetId())
	case len(over) > 0:
		record.Members = slices.DeleteFunc(record.GetMembers(), func(m *skepv1.StackMember) bool { return slices.Contains(over, m) })
		return keepStack(tx, stack, resource, record)
	}
	return nil
}

func keepStack(tx *store.Tx, stack string, old *api.Resource, record *skepv1.StackHistory) error {
	payload, err := anypb.New(record)
	if err != nil {
		return model.Wrap(model.Internal, err, "remember a stack")
	}
	if old != nil {
		old = model.Clone(old)
		old.Kind, old.Payload = model.StackKind, payload
		return tx.Update(old)
	}
	name := model.StackKind + "/" + stack
	if err := tx.DefineKind(ids(model.StackKind), model.StackKind, "which services stacks had, shown by skep history"); err != nil {
		return err
	}
	id, err := model.NewID(ids(strings.ToLower(name)))
	if err != nil {
		return err
	}
	a := &api.Annotations{Name: name, Labels: map[string]string{StackLabel: stack}}
	return tx.Create(&api.Resource{Id: id, Annotations: a, Kind: model.StackKind, Payload: payload})
}
