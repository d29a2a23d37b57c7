package store

import (
	"io"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// DefineKind creates the extension that resources of a kind require, unless it exists. Its ID is taken from random.
func (tx *Tx) DefineKind(random io.Reader, kind, description string) error {
	if tx.Snapshot().IDByName(model.Extensions, kind) != "" {
		return nil
	}
	id, err := model.NewID(random)
	if err != nil {
		return err
	}
	// A kind belongs to no scope, and a scoped user may be the first to need it. The resource itself is still checked.
	visibility := tx.head.visibility
	tx.head.visibility = nil
	defer func() { tx.head.visibility = visibility }()
	return tx.Create(&api.Extension{Id: id, Annotations: &api.Annotations{Name: kind}, Description: description})
}

// OnlyOf returns the singleton resource of a kind, which is named after the kind. A resource of another kind with
// that name is returned as foreign. Each result is nil if there is no such resource.
func (s *Snapshot) OnlyOf(kind string) (only, foreign *api.Resource) {
	r, ok := s.Whole().Named(model.Resources, kind).(*api.Resource) // Skep's internal resources are not subject to scopes
	switch {
	case !ok:
		return nil, nil
	case r.GetKind() != kind:
		return nil, r
	default:
		return r, nil
	}
}
