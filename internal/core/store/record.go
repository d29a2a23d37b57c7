package store

import (
	"io"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// Setting declares a message of which the swarm stores at most one. It is the payload of a resource that is named
// after its kind. Settings apply to everyone, so they are read regardless of the snapshot's scope.
type Setting[T proto.Message] struct {
	// Kind is stored, and must never change.
	Kind string
	// Description is stored with the kind's extension.
	Description string
}

// Get returns the stored message, or nil if there is none or it cannot be decoded. The caller owns it.
func (k Setting[T]) Get(s *Snapshot) T {
	value, _ := k.Read(s) // nil after an error
	return value
}

// Read is Get, but returns an error for a message that cannot be decoded.
func (k Setting[T]) Read(s *Snapshot) (T, error) {
	r, _ := s.OnlyOf(k.Kind)
	return decodePayload[T](r, k.Kind)
}

// Decode returns the message in a resource, or nil if the resource is nil, of another kind, or cannot be decoded.
func (k Setting[T]) Decode(r *api.Resource) T {
	value, _ := decodePayload[T](r, k.Kind) // nil after an error
	return value
}

// Put stores the message. It replaces a resource of another kind that has the setting's name. IDs are taken from
// random.
func (k Setting[T]) Put(tx *Tx, random io.Reader, value T) error {
	if _, foreign := tx.Snapshot().OnlyOf(k.Kind); foreign != nil {
		if err := tx.Remove(model.Resources, foreign.GetId()); err != nil {
			return err
		}
	}
	return tx.putPayload(random, k.Kind, k.Kind, k.Description, value)
}

// Collection declares messages that the swarm stores by key. Each is the payload of a resource named KIND/KEY. Keys
// ignore case. Reads obey the snapshot's scope: pass [Snapshot.Whole] to see every record.
type Collection[T proto.Message] struct {
	// Kind is stored, and must never change.
	Kind string
	// Description is stored with the kind's extension.
	Description string
}

// Resource returns the resource that holds the record with a key, or nil if there is none.
func (c Collection[T]) Resource(s *Snapshot, key string) *api.Resource {
	return s.resource(c.Kind, c.Kind+"/"+key)
}

// Decode returns the record in a resource, or nil if the resource is nil, of another kind, or cannot be decoded. The
// caller owns it.
func (c Collection[T]) Decode(r *api.Resource) T {
	value, _ := decodePayload[T](r, c.Kind) // nil after an error
	return value
}

// Get returns the record with a key, as Decode does.
func (c Collection[T]) Get(s *Snapshot, key string) T { return c.Decode(c.Resource(s, key)) }

// List returns the records whose keys begin with parent and a slash, or all records if parent is "". They are ordered
// by key.
func (c Collection[T]) List(s *Snapshot, parent string) []T {
	prefix := c.Kind
	if parent != "" {
		prefix += "/" + parent
	}
	var list []T
	for r := range s.Below(prefix) {
		if value := c.Decode(r); value.ProtoReflect().IsValid() {
			list = append(list, value)
		}
	}
	return list
}

// Put creates or replaces the record with a key. IDs are taken from random.
func (c Collection[T]) Put(tx *Tx, random io.Reader, key string, value T) error {
	return tx.putPayload(random, c.Kind, c.Kind+"/"+key, c.Description, value)
}

// Concerns reports whether an event creates, changes or removes a record of the collection.
func (c Collection[T]) Concerns(e model.Event) bool {
	old, _ := e.Old.(*api.Resource)
	updated, _ := e.New.(*api.Resource)
	return old.GetKind() == c.Kind || updated.GetKind() == c.Kind
}

// resource returns the resource with a name if it is of a kind, and otherwise nil.
func (s *Snapshot) resource(kind, name string) *api.Resource {
	r, _ := s.Named(model.Resources, name).(*api.Resource)
	if r.GetKind() != kind {
		return nil
	}
	return r
}

// decodePayload returns nil without an error if r is nil or of another kind.
func decodePayload[T proto.Message](r *api.Resource, kind string) (none T, err error) {
	if r.GetKind() != kind {
		return none, nil
	}
	value, _ := none.ProtoReflect().Type().New().Interface().(T)
	if err := r.GetPayload().UnmarshalTo(value); err != nil {
		return none, model.Wrap(model.Internal, err, "decode record "+r.GetAnnotations().GetName())
	}
	return value, nil
}

// putPayload stores value in the resource with a name. It creates the resource and its kind if necessary.
func (tx *Tx) putPayload(random io.Reader, kind, name, description string, value proto.Message) error {
	payload, err := anypb.New(value)
	if err != nil {
		return model.Wrap(model.Internal, err, "encode record "+name)
	}
	if r := tx.Snapshot().Whole().resource(kind, name); r != nil {
		r = model.Clone(r)
		r.Payload = payload
		return tx.Update(r)
	}
	if err := tx.DefineKind(random, kind, description); err != nil {
		return err
	}
	id, err := model.NewID(random)
	if err != nil {
		return err
	}
	return tx.Create(&api.Resource{Id: id, Annotations: &api.Annotations{Name: name}, Kind: kind, Payload: payload})
}
