// Package history records the revisions of services and stacks. Each change to a service is stored as a resource of a
// dedicated kind, and the oldest are overwritten, except for the last releases that have worked.
// A stack's revisions are derived from those of its services.
//
// The functions read an immutable snapshot or write within a transaction, and keep no state. The caller supplies the
// author of a change.
package history

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"iter"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// Kept is the number of revisions retained for each service: those of the last releases that have worked, and the newest.
const Kept = 10

// ServiceLabel names the service on a revision's resource. StackLabel names the stack on a stack's resource.
const (
	ServiceLabel = "service"
	StackLabel   = "stack"
)

// RollbackMessage is the message of the revisions of a rollback.
const RollbackMessage = "rollback"

// restoredLabel holds the ID of the service on the resource of a revision that Restores.
const restoredLabel = "restored"

// Revision is one version of a service's spec.
type Revision struct {
	Number uint64
	Spec   *api.ServiceSpec // without registry credentials
	At     *timestamppb.Timestamp
	Who    string // the author; "" if unknown
	// Message is that of the deployment that made the revision.
	Message string
	// Incomplete is set if the revision was replaced or rolled back before its update had succeeded.
	Incomplete bool
	// Unstable is set if it was replaced while it kept failing after its deployment had succeeded.
	Unstable bool
	// Restores is set if the revision returned the service to an earlier one.
	Restores bool

	stack   uint64 // the revision of its stack that it belongs to
	removed bool   // this revision records the service's removal
	// replacedIn is the stack revision of its successor if that is no longer retained, and otherwise zero.
	replacedIn uint64
}

// StackNumber returns the revision of its stack that a revision belongs to, or zero.
func (r Revision) StackNumber() uint64 { return r.stack }

// AsStack returns a revision in the form of those of stacks, with its own number.
func (r Revision) AsStack() StackRevision {
	return StackRevision{
		Number: r.Number, At: r.At, Who: r.Who, Message: r.Message, Specs: []*api.ServiceSpec{r.Spec}, Incomplete: r.Incomplete,
		IsRollback: r.isRollback(), Unstable: r.Unstable,
	}
}

func (r Revision) isRollback() bool { return r.Restores || r.Who == AutomaticRollback }

// IsRolledBack reports whether the last change of a service is a rollback, and was made after a time.
func IsRolledBack(s *store.Snapshot, serviceID string, since time.Time) bool {
	list := Of(s, serviceID)
	return len(list) > 0 && list[0].isRollback() && list[0].At.AsTime().After(since)
}

// place returns one of the Kept resources that can hold a revision of a service, and its name.
func place(s *store.Snapshot, serviceID string, index uint64) (r *api.Resource, name string) {
	name = model.RevisionKind + "/" + serviceID + "/" + strconv.FormatUint(index, 10)
	r, _ = s.Get(model.Resources, s.IDByName(model.Resources, name)).(*api.Resource)
	return r, name
}

// placeOf is place for the resource that holds the revision with a number, or else for one that is unused.
func placeOf(s *store.Snapshot, serviceID string, number uint64) (r *api.Resource, name string) {
	for i := range uint64(Kept) {
		other, otherName := place(s, serviceID, i)
		switch revision, ok := decode(other); {
		case !ok:
			r, name = other, otherName
		case revision.Number == number:
			return other, otherName
		}
	}
	return r, name
}

// Of returns the retained revisions of a service, newest first.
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

// ChangedSince reports whether a revision of a service has been recorded after a version of the state.
func ChangedSince(s *store.Snapshot, serviceID string, version *api.Version) bool {
	for i := range uint64(Kept) {
		if r, _ := place(s, serviceID, i); r.GetMeta().GetVersion().GetIndex() > version.GetIndex() {
			return true
		}
	}
	return false
}

// All yields the revisions of all services in no particular order, including removed services that a stack rollback
// can restore.
func All(s *store.Snapshot) iter.Seq[Revision] {
	return func(yield func(Revision) bool) {
		for r := range s.Below(model.RevisionKind) {
			if revision, ok := decode(r); ok && !yield(revision) {
				return
			}
		}
	}
}

// Images finds the images of all revisions, and decodes each revision only once. The zero value is ready to use. It is not
// safe for concurrent use.
type Images struct{ known map[*api.Resource][]string }

// In returns the images of the revisions that All yields, with duplicates.
func (m *Images) In(s *store.Snapshot) (images []string) {
	known := make(map[*api.Resource][]string, len(m.known))
	for r := range s.Below(model.RevisionKind) {
		own, ok := m.known[r]
		if !ok {
			revision, _ := decode(r) // without a spec after an error
			own = imagespec.ImagesOf(revision.Spec.GetTask().GetContainer())
		}
		known[r], images = own, append(images, own...)
	}
	m.known = known
	return images
}

// Restored yields the existing services with each of their revisions that Restores.
func Restored(s *store.Snapshot) iter.Seq2[*api.Service, Revision] {
	return func(yield func(*api.Service, Revision) bool) {
		for r := range s.Below(model.RevisionKind) {
			if service := s.Service(r.GetAnnotations().GetLabels()[restoredLabel]); service != nil {
				if revision, ok := decode(r); ok && !yield(service, revision) {
					return
				}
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
		Message: stored.GetMessage(), stack: stored.GetStackRevision(), removed: stored.GetRemoved(),
		Restores: r.GetAnnotations().GetLabels()[restoredLabel] != "", Unstable: stored.GetUnstable(), replacedIn: stored.GetReplacedIn(),
	}, true
}

// Current returns the index of the revision that matches a service's spec, or -1. It need not be the newest: leaders
// before 0.6.0 did not record automatic rollbacks.
func Current(service *api.Service, list []Revision) int {
	return slices.IndexFunc(list, func(r Revision) bool { return Same(r.Spec, service.GetSpec()) })
}

// Changes returns the differences between two specs of a service, with network IDs resolved to names.
func Changes(s *store.Snapshot, from, to *api.ServiceSpec) []specdiff.SpecChange {
	name := func(id string) string { return cmp.Or(s.Network(id).GetSpec().GetAnnotations().GetName(), id) }
	return specdiff.SpecChanges(specdiff.Normal(from), specdiff.Normal(autoscale.Keep(from, to)), name)
}

// Author says who has made a change.
type Author struct {
	Who string
	// Deployment is the digest of the deployment that the change is part of, if any, and Message its message.
	Deployment, Message string
	// Restores is set if the change returns services to earlier revisions.
	Restores bool
	// IsUnstable reports whether a service that the change replaces keeps failing since its deployment. It may be nil.
	IsUnstable func(*api.Service) bool
}

// rollsBack reports whether the change is a rollback that a user has asked for.
func (a Author) rollsBack() bool { return a.Restores && a.Who != AutomaticRollback }

// Record adds revisions for a transaction's changes to services.
func Record(tx *store.Tx, author Author) error {
	if author.rollsBack() {
		author.Message = cmp.Or(author.Message, RollbackMessage)
	}
	for _, e := range slices.Clone(tx.Events()) {
		before, _ := e.Old.(*api.Service)
		after, _ := e.New.(*api.Service)
		switch {
		case before == nil && after == nil:
		case workload.OneOffOf(cmp.Or(after, before).GetSpec().GetAnnotations()) != "": // a rollback of its stack must not run it again
		case after == nil:
			if err := leave(tx, before, author); err != nil {
				return err
			}
		case before == nil || !Same(before.GetSpec(), after.GetSpec()):
			if err := add(tx, before, after, author); err != nil {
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
		hasNewSpec := before != nil && after != nil && before.GetSpecVersion().GetIndex() != after.GetSpecVersion().GetIndex()
		if !hasNewSpec || rollout.CurrentOf(tx.Snapshot(), after).GetKind() != rollout.AutomaticRollback {
			continue
		}
		known := Of(tx.Snapshot(), before.GetId())
		if err := add(tx, before, after, Author{Who: AutomaticRollback}); err != nil {
			return err
		}
		if len(known) > 0 {
			if err := errors.Join(markRollback(tx, before, known[0].stack), markFailure(tx, before, known[0].stack)); err != nil {
				return err
			}
		}
	}
	return nil
}

// add records a change to a service. If the service has no history yet, it also records the spec before the change.
func add(tx *store.Tx, before, after *api.Service, author Author) error {
	var newest uint64
	if known := Of(tx.Snapshot(), after.GetId()); len(known) > 0 {
		newest = known[0].Number
		if err := markReplaced(tx, before, after, known, author); err != nil {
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
	stack, err := enter(tx, after, author, false)
	if err != nil {
		return err
	}
	return retain(tx, after, Revision{
		Number: newest + 1, Spec: after.GetSpec(), At: timestamppb.New(tx.Now()), Who: author.Who, Restores: author.Restores, stack: stack,
		Message: author.Message,
	})
}

// put stores a revision in its own place, or in an unused one.
func put(tx *store.Tx, service *api.Service, r Revision) error {
	return putInPlaceOf(tx, service, r, r.Number)
}

func putInPlaceOf(tx *store.Tx, service *api.Service, r Revision, replaced uint64) error {
	spec, err := proto.Marshal(Bare(r.Spec))
	if err != nil {
		return model.Wrap(model.Invalid, err, "record service revision")
	}
	payload, err := anypb.New(&skepv1.ServiceRevision{
		Number: r.Number, Spec: spec, At: r.At, Who: r.Who, StackRevision: r.stack, Removed: r.removed, Incomplete: r.Incomplete,
		Message: r.Message, Unstable: r.Unstable, ReplacedIn: r.replacedIn,
	})
	if err != nil {
		return model.Wrap(model.Internal, err, "record service revision")
	}
	old, name := placeOf(tx.Snapshot(), service.GetId(), replaced)
	labels := map[string]string{ServiceLabel: model.NameOf(service)}
	if r.Restores {
		labels[restoredLabel] = service.GetId()
	}
	if old != nil {
		forgotten, _ := decode(old)
		old = model.Clone(old)
		old.Kind, old.Payload, old.Annotations.Labels = model.RevisionKind, payload, labels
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
	a := &api.Annotations{Name: name, Labels: labels}
	return tx.Create(&api.Resource{Id: id, Annotations: a, Kind: model.RevisionKind, Payload: payload})
}

// ids returns a deterministic source for the ID of an object with a unique name.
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

// Bare returns a spec without what is not part of a revision: registry credentials and an autoscaled replica count.
func Bare(spec *api.ServiceSpec) *api.ServiceSpec {
	spec = autoscale.Unscaled(spec)
	if spec.GetTask().GetContainer().GetPullOptions() == nil {
		return spec
	}
	spec = model.Clone(spec)
	spec.GetTask().GetContainer().PullOptions = nil
	return spec
}
