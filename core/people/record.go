package people

import (
	"cmp"
	"io"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/model"
	"github.com/skep-dev/skep/core/stackname"
	"github.com/skep-dev/skep/core/store"
)

func resourceName(user string) string { return model.UserKind + "/" + strings.ToLower(user) }

func resourceOf(s *store.Snapshot, user string) *api.Resource {
	s = s.Whole() // who has a scope sees no users, and is one
	r, _ := s.Get(model.Resources, s.IDByName(model.Resources, resourceName(user))).(*api.Resource)
	return r
}

// Read returns the user that a resource is; nil for other resources.
func Read(r *api.Resource) *skepv1.User {
	u := new(skepv1.User)
	if r.GetKind() != model.UserKind || r.GetPayload().UnmarshalTo(u) != nil {
		return nil
	}
	return u
}

// Find returns the user of a name, nil if there is none.
func Find(s *store.Snapshot, name string) *skepv1.User { return Read(resourceOf(s, name)) }

// Users returns all users, by name.
func Users(s *store.Snapshot) []*skepv1.User {
	var users []*skepv1.User
	for r := range s.Whole().Below(model.UserKind) {
		if u := Read(r); u != nil {
			users = append(users, u)
		}
	}
	slices.SortFunc(users, func(a, b *skepv1.User) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return users
}

// Stacks returns the names of all stacks that are in somebody's scope, in lower case and sorted.
func Stacks(s *store.Snapshot) []string {
	var stacks []string
	for _, u := range Users(s) {
		stacks = append(stacks, u.GetStacks()...)
	}
	return stackname.Keys(stacks)
}

// Put keeps a user, in the place of the one with that name. Ids are taken from random.
func Put(tx *store.Tx, random io.Reader, u *skepv1.User) error {
	payload, err := anypb.New(u)
	if err != nil {
		return model.Wrap(model.Internal, err, "write user")
	}
	if proto.Equal(resourceOf(tx.Snapshot(), u.GetName()).GetPayload(), payload) {
		return nil
	}
	return tx.SetNamed(random, model.UserKind, resourceName(u.GetName()), "the swarm's users, kept by skep user", payload)
}

// Remove forgets a user.
func Remove(tx *store.Tx, name string) error {
	r := resourceOf(tx.Snapshot(), name)
	if r == nil {
		return NotFound(name)
	}
	return tx.Remove(model.Resources, r.GetId())
}

// NotFound is the error for a user that the swarm does not have.
func NotFound(name string) error {
	return model.Errorf(model.NotFound, "this swarm has no user %s: `skep user ls` lists them", name)
}
