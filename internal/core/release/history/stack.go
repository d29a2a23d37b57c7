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
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

const (
	// together is the maximum gap between changes through Docker's API that are grouped into one stack revision. Tools
	// deploy services one after another, and may wait for each.
	together = 2 * time.Minute
	// keptRemoved is the number of removed services whose history is retained for each stack.
	keptRemoved = 10
	// keptPartial is the number of partial revisions that a stack remembers.
	keptPartial = 100
	// rollbackDigest takes the place of a deployment's digest for the revision of a user's rollback.
	rollbackDigest = "rollback"
)

// StackRevision is one version of a stack: the specs of its services.
type StackRevision struct {
	Number uint64
	At     *timestamppb.Timestamp // of the last change that belongs to it
	Who    string
	// Message is that of its deployment.
	Message string
	Specs   []*api.ServiceSpec // sorted by name, without registry credentials
	// Incomplete is set if one of Specs never ran, or its deployment has not deployed all services.
	Incomplete bool
	// Unstable is set if one of Specs is that of an unstable revision.
	Unstable bool
	// IsRollback is set if a user or the swarm has returned services to earlier revisions.
	IsRollback bool
}

// OfStack returns the revisions of a stack for which the specs of all services are still retained, newest first.
func OfStack(s *store.Snapshot, stack string) []StackRevision {
	_, record := stackRecord(s, stack)
	var members [][]Revision
	numbers := map[uint64]*StackRevision{}
	for _, m := range record.GetMembers() {
		list := Of(s, m.GetServiceId())
		if service := s.Service(m.GetServiceId()); service != nil {
			list = WithVerdicts(s, service)
		}
		list = slices.DeleteFunc(list, func(r Revision) bool { return stackOf(r.Spec) != stack })
		if len(list) == 0 {
			continue
		}
		members = append(members, list)
		for _, r := range list {
			if n := numbers[r.stack]; n == nil || r.At.AsTime().After(n.At.AsTime()) {
				numbers[r.stack] = &StackRevision{
					Number: r.stack, At: r.At, Who: r.Who, Message: r.Message, Incomplete: slices.Contains(record.GetPartial(), r.stack),
					IsRollback: r.isRollback(),
				}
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
				whole = whole && list[len(list)-1].Number == 1 // added later; otherwise its spec is lost
			case list[at].replacedIn != 0 && list[at].replacedIn <= r.Number:
				whole = false
			case !list[at].removed:
				r.Unstable = r.Unstable || list[at].Unstable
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

// CurrentOfStack returns the index of the revision that matches a stack's current services, or -1.
func CurrentOfStack(s *store.Snapshot, stack string, list []StackRevision) int {
	now := map[string]*api.ServiceSpec{}
	for service := range s.ServicesOfStack(stack) {
		if stackOf(service.GetSpec()) == stack && workload.OneOffOf(service.GetSpec().GetAnnotations()) == "" {
			now[service.GetSpec().GetAnnotations().GetName()] = specdiff.Normal(Bare(service.GetSpec()))
		}
	}
	return slices.IndexFunc(list, func(r StackRevision) bool {
		return len(r.Specs) == len(now) && !slices.ContainsFunc(r.Specs, func(spec *api.ServiceSpec) bool {
			return !proto.Equal(specdiff.Normal(spec), now[spec.GetAnnotations().GetName()])
		})
	})
}

func stackOf(spec *api.ServiceSpec) string { return stackname.FromLabel(spec.GetAnnotations()) }

// stackRecord returns a stack's history resource and its decoded record. Each is nil if there is none.
func stackRecord(s *store.Snapshot, stack string) (*api.Resource, *skepv1.StackHistory) {
	r, _ := s.Get(model.Resources, s.IDByName(model.Resources, model.StackKind+"/"+stack)).(*api.Resource)
	record := new(skepv1.StackHistory)
	if r.GetKind() != model.StackKind || r.GetPayload().UnmarshalTo(record) != nil {
		return r, nil
	}
	return r, record
}

// enter records a change to a service of a stack, and returns the stack revision that it belongs to.
func enter(tx *store.Tx, service *api.Service, author Author, removed bool) (uint64, error) {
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
	if member.GetChanged() == record.GetNewest() || !continues(record, author, tx.Now()) {
		record.Newest++
		record.Working = Working(OfStack(tx.Snapshot(), stack))
	}
	if author.Deployment != "" {
		record.DeploymentDigest, record.DeploymentRevision = author.Deployment, record.GetNewest()
		partial := slices.Compact(append(record.GetPartial(), record.GetNewest()))
		record.Partial = partial[max(0, len(partial)-keptPartial):]
	} else if author.rollsBack() {
		record.DeploymentDigest, record.DeploymentRevision = rollbackDigest, record.GetNewest()
	}
	if r := record.GetRollback(); author.Who != AutomaticRollback && (r.GetServiceId() == service.GetId() || r.GetError() != "") {
		record.Rollback = nil // a user has taken over
	}
	record.At, record.Who, member.Changed, member.Removed = timestamppb.New(tx.Now()), author.Who, record.GetNewest(), removed
	return record.GetNewest(), putStack(tx, stack, resource, record)
}

// CompleteDeployment notes that a deployment with a digest has deployed all its services, which have these names.
func CompleteDeployment(tx *store.Tx, stack, digest string, services []string) error {
	if err := supersedeFailure(tx, stack, digest, services); err != nil {
		return err
	}
	resource, record := stackRecord(tx.Snapshot(), stack)
	at := slices.Index(record.GetPartial(), record.GetDeploymentRevision())
	if at < 0 || record.GetDeploymentDigest() != digest {
		return nil
	}
	record.Partial = slices.Delete(record.GetPartial(), at, at+1)
	return putStack(tx, stack, resource, record)
}

// continues reports whether a change belongs to a stack's newest revision. That of a deployment takes the changes of all
// deployments with its digest, such as a retry. Any other takes one user's consecutive changes, which are all rollbacks
// or none.
func continues(record *skepv1.StackHistory, author Author, now time.Time) bool {
	digest := ""
	if record.GetDeploymentRevision() == record.GetNewest() {
		digest = record.GetDeploymentDigest()
	}
	if author.Deployment != "" || digest != "" && digest != rollbackDigest {
		return digest == author.Deployment
	}
	return author.rollsBack() == (digest == rollbackDigest) && userOf(record.GetWho()) == userOf(author.Who) &&
		now.Sub(record.GetAt().AsTime()) <= together
}

// userOf returns an author without the parts that differ between one user's commands: the process and its program on
// the local socket ("uid=0 gid=0 pid=7 (skep)"), and the slot and ID of a task ("task ci.1.x7k2p").
func userOf(author string) string {
	switch {
	case strings.HasPrefix(author, "uid="):
		author, _, _ = strings.Cut(author, " gid=")
	case strings.HasPrefix(author, "task "):
		author, _, _ = strings.Cut(author, ".")
	}
	return author
}

// move removes a service from the history of its previous stack after its stack label has changed.
func move(tx *store.Tx, before *api.Service) error {
	stack := stackOf(before.GetSpec())
	resource, record := stackRecord(tx.Snapshot(), stack)
	if record == nil {
		return nil
	}
	record.Members = slices.DeleteFunc(record.GetMembers(), func(m *skepv1.StackMember) bool { return m.GetServiceId() == before.GetId() })
	if err := putStack(tx, stack, resource, record); err != nil {
		return err
	}
	return clean(tx, stack, false)
}

// leave records a service's removal. Its history is deleted with that of its stack, or immediately if it has no stack.
func leave(tx *store.Tx, service *api.Service, author Author) error {
	stack := stackOf(service.GetSpec())
	if stack == "" {
		return forget(tx, service.GetId())
	}
	number, err := enter(tx, service, author, true)
	if err != nil {
		return err
	}
	known := Of(tx.Snapshot(), service.GetId())
	if len(known) == 0 { // the service predates revision history
		before := Revision{Number: 1, Spec: service.GetSpec(), At: service.GetMeta().GetUpdatedAt()}
		if err := put(tx, service, before); err != nil {
			return err
		}
		known = []Revision{before}
	}
	gone := Revision{
		Number: known[0].Number + 1, Spec: service.GetSpec(), At: timestamppb.New(tx.Now()), Who: author.Who, stack: number, removed: true,
		Message: author.Message,
	}
	if err := retain(tx, service, gone); err != nil {
		return err
	}
	return clean(tx, stack, author.Deployment != "" || author.Restores)
}

// clean deletes the history of a stack without services, and that of the oldest removed services beyond keptRemoved.
// A stack that is being deployed keeps its history, because its only service may be about to get a successor.
func clean(tx *store.Tx, stack string, deploying bool) error {
	resource, record := stackRecord(tx.Snapshot(), stack)
	removed := slices.DeleteFunc(slices.Clone(record.GetMembers()), func(m *skepv1.StackMember) bool { return !m.GetRemoved() })
	slices.SortStableFunc(removed, func(a, b *skepv1.StackMember) int { return cmp.Compare(b.GetChanged(), a.GetChanged()) })
	over := removed[min(len(removed), keptRemoved):]
	if len(removed) == len(record.GetMembers()) && !deploying {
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
		return putStack(tx, stack, resource, record)
	}
	return nil
}

func putStack(tx *store.Tx, stack string, old *api.Resource, record *skepv1.StackHistory) error {
	payload, err := anypb.New(record)
	if err != nil {
		return model.Wrap(model.Internal, err, "record stack revision")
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
