package users

import (
	"cmp"
	"io"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

func records() store.Collection[*skepv1.User] {
	return store.Collection[*skepv1.User]{
		Kind:        model.UserKind,
		Description: "the swarm's users, kept by skep user",
	}
}

// Read decodes a user from a resource. It returns nil for other kinds of resources.
func Read(r *api.Resource) *skepv1.User {
	return records().Decode(r)
}

// Find returns the user with a name, or nil if there is none.
func Find(s *store.Snapshot, name string) *skepv1.User {
	return records().Get(s.Whole(), name)
}

// Users returns all users, sorted by name.
func Users(s *store.Snapshot) []*skepv1.User {
	users := records().List(s.Whole(), "")
	slices.SortFunc(users, func(a, b *skepv1.User) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return users
}

// Stacks returns the names of all stacks that are in a team or in a user's scope, in lower case and sorted. The snapshot
// owns them.
func Stacks(s *store.Snapshot) []string { return s.Tenancy().Stacks }

// Put creates a user or replaces the one with the same name. IDs are taken from random.
func Put(tx *store.Tx, random io.Reader, u *skepv1.User) error {
	if proto.Equal(Find(tx.Snapshot(), u.GetName()), u) {
		return nil
	}
	return records().Put(tx, random, strings.ToLower(u.GetName()), u)
}

// Remove deletes a user.
func Remove(tx *store.Tx, name string) error {
	r := records().Resource(tx.Snapshot().Whole(), name)
	if r == nil {
		return NotFound(name)
	}
	return tx.Remove(model.Resources, r.GetId())
}

// NotFound returns the error for an unknown user.
func NotFound(name string) error {
	return model.Errorf(model.NotFound, "this swarm has no user %s: `skep user ls` lists them", name)
}
