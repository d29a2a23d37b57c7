package rollout

import (
	"bytes"
	"crypto/sha256"
	"strings"

	"google.golang.org/protobuf/types/known/anypb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Record holds the rollouts of one service.
type Record = skepv1.ServiceRollouts

// ServiceLabel names the service on the resource of its record.
const ServiceLabel = "service"

// Records declares the records, by service ID.
func Records() store.Collection[*Record] {
	return store.Collection[*Record]{Kind: model.RolloutKind, Description: "the recent rollouts of a service"}
}

// Resource returns the resource that holds the record of a service, or nil.
func Resource(s *store.Snapshot, serviceID string) *api.Resource {
	return Records().Resource(s.Whole(), serviceID)
}

// ServiceOf returns the ID of the service whose record an object holds, or "" for any other object.
func ServiceOf(o model.Object) string {
	r, _ := o.(*api.Resource)
	if r.GetKind() != model.RolloutKind {
		return ""
	}
	return strings.TrimPrefix(model.NameOf(r), model.RolloutKind+"/")
}

// Of returns the record of a service. The caller owns it.
func Of(s *store.Snapshot, service *api.Service) *Record {
	return Load(Resource(s, service.GetId()), service)
}

// Load is Of for the service's resource, which may be nil.
func Load(stored *api.Resource, service *api.Service) *Record {
	record := Records().Decode(stored)
	r, status := Current(record), service.GetUpdateStatus()
	hasSameStatus := record.GetStatusState() == uint32(status.GetState()) && record.GetStatusMessage() == status.GetMessage()
	if r != nil && r.GetLastSpecVersion() == service.GetSpecVersion().GetIndex() && hasSameStatus {
		return record
	}
	return adopt(record, service)
}

// CurrentOf returns the current rollout of a service.
func CurrentOf(s *store.Snapshot, service *api.Service) *skepv1.Rollout {
	return Current(Of(s, service))
}

// Current returns the newest rollout of a record, or nil if the record is.
func Current(record *Record) *skepv1.Rollout {
	if list := record.GetRollouts(); len(list) > 0 {
		return list[len(list)-1]
	}
	return nil
}

// Find returns the rollout with an ID, or nil if the record no longer has it.
func Find(record *Record, id uint64) *skepv1.Rollout {
	for _, r := range record.GetRollouts() {
		if r.GetId() == id {
			return r
		}
	}
	return nil
}

// After returns the rollout that was current after the write that was based on a version of the service, or nil if the
// record no longer has it.
func After(record *Record, serviceVersion uint64) (found *skepv1.Rollout) {
	for _, r := range record.GetRollouts() {
		if r.GetServiceVersion() <= serviceVersion {
			found = r
		}
	}
	return found
}

// Owns reports whether a task was created by a rollout.
func Owns(r *skepv1.Rollout, t *api.Task) bool {
	version := t.GetSpecVersion().GetIndex()
	return r != nil && version >= r.GetFirstSpecVersion() && version <= r.GetLastSpecVersion() &&
		(r.GetTasksSince() == nil || !t.GetMeta().GetCreatedAt().AsTime().Before(r.GetTasksSince().AsTime()))
}

// Change returns the change that stores a record in place of the resource stored, which may be nil. ok is false if
// nothing has changed. The service must get the record's Status in the same transaction.
func Change(stored *api.Resource, service *api.Service, record *Record) (change model.Change, ok bool) {
	status := Status(Current(record))
	record.StatusState, record.StatusMessage = uint32(status.GetState()), status.GetMessage()
	// Its texts are parts of other messages, so they are valid UTF-8. It has no maps, so its encoding is stable.
	payload, _ := anypb.New(record)
	if stored != nil && bytes.Equal(payload.GetValue(), stored.GetPayload().GetValue()) {
		return change, false
	}
	if stored != nil {
		stored = model.Clone(stored)
		stored.Payload = payload
		return model.Change{Kind: model.Update, Object: stored}, true
	}
	name := model.RolloutKind + "/" + service.GetId()
	id, _ := model.NewID(idSource(name)) // the source is long enough
	return model.Change{Kind: model.Create, Object: &api.Resource{
		Id: id, Kind: model.RolloutKind, Payload: payload,
		Annotations: &api.Annotations{Name: name, Labels: map[string]string{ServiceLabel: model.NameOf(service)}},
	}}, true
}

// DefineKind prepares a transaction for the result of Change.
func DefineKind(tx *store.Tx) error {
	return tx.DefineKind(idSource(model.RolloutKind), model.RolloutKind, Records().Description)
}

// Save stores a record, and gives the service its update status. The caller stores the service.
func Save(tx *store.Tx, service *api.Service, record *Record) error {
	service.UpdateStatus = Status(Current(record))
	change, ok := Change(Resource(tx.Snapshot(), service.GetId()), service, record)
	if !ok {
		return nil
	}
	if err := DefineKind(tx); err != nil {
		return err
	}
	return tx.Apply([]model.Change{change})
}

// idSource returns a deterministic source for the ID of an object with a unique name.
func idSource(name string) *bytes.Reader {
	sum := sha256.Sum256([]byte(name))
	return bytes.NewReader(sum[:])
}
