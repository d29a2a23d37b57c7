// Package logins decides which credentials a swarm uses for which image. The swarm keeps them once for each
// registry, and once more for each stack that has its own there, as resources of a kind of their own. They reach
// only nodes that are about to pull.
//
// The functions read an immutable snapshot or write within a transaction, and keep no state. Whether a
// registry accepts the credentials is found out elsewhere.
package logins

import (
	"encoding/base64"
	"encoding/json"
	"io"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/anypb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/model"
	"github.com/skep-dev/skep/core/people"
	"github.com/skep-dev/skep/core/stackname"
	"github.com/skep-dev/skep/core/store"
)

// Kind is the kind of the resources that hold credentials. Their names begin with it, too.
const Kind = "skep.registry-login"

// Hub is the registry of images that name none.
const Hub = "docker.io"

// Registry returns the registry of an image, as Docker finds it.
func Registry(image string) string {
	first, _, ok := strings.Cut(image, "/")
	if !ok || !strings.ContainsAny(first, ".:") && first != "localhost" && strings.ToLower(first) == first || first == "index.docker.io" {
		return Hub
	}
	return first
}

func name(registry, stack string) string {
	if stack != "" {
		registry += "/" + stack
	}
	return Kind + "/" + strings.ToLower(registry)
}

// find returns the resource of a registry, of a stack or of the whole swarm; nil if there is none.
func find(s *store.Snapshot, registry, stack string) *api.Resource {
	r, _ := s.Get(model.Resources, s.IDByName(model.Resources, name(registry, stack))).(*api.Resource)
	return r
}

// Stacks returns the stacks that have credentials of their own for an image, in order.
func Stacks(s *store.Snapshot, image string) []string {
	var out []string
	for r := range s.Below(name(Registry(image), "")) {
		if l, err := Read(r); err == nil {
			out = append(out, strings.ToLower(l.GetStack()))
		}
	}
	slices.Sort(out)
	return out
}

// Read returns what a resource says.
func Read(r *api.Resource) (*skepv1.RegistryLogin, error) {
	l := new(skepv1.RegistryLogin)
	if r.GetKind() != Kind {
		return nil, model.Errorf(model.Invalid, "resource %s has no credentials of a registry", r.GetId())
	}
	return l, model.Wrap(model.Invalid, r.GetPayload().UnmarshalTo(l), "read credentials of a registry")
}

// For returns the credentials for an image of a service: those of its stack, or else those that all services use; nil
// if there are none.
func For(s *store.Snapshot, image, service string) *skepv1.RegistryLogin {
	own := Stacks(s, image)
	if len(own) > 0 { // else nobody need know which stacks there are
		own = []string{stackname.Owner(service, slices.Concat(own, people.Stacks(s)))}
	}
	return First(s, image, own)
}

// First returns the credentials for an image that the first of some stacks has, or else those that all services use;
// nil if there are none.
func First(s *store.Snapshot, image string, stacks []string) *skepv1.RegistryLogin {
	for _, stack := range append(slices.Clip(stacks), "") {
		if r := find(s, Registry(image), stack); r != nil {
			if l, err := Read(r); err == nil { // else the registry says what is missing
				return l
			}
		}
	}
	return nil
}

// Put keeps credentials for a registry and perhaps a stack, in the place of those that are there. Ids are taken
// from random.
func Put(tx *store.Tx, random io.Reader, l *skepv1.RegistryLogin) error {
	payload, err := anypb.New(l)
	if err != nil {
		return model.Wrap(model.Internal, err, "write credentials of a registry")
	}
	return tx.SetNamed(random, Kind, name(l.GetRegistry(), l.GetStack()), "credentials of registries, kept by skep registry login", payload)
}

// Remove forgets the credentials for a registry that a stack has, or the whole swarm.
func Remove(tx *store.Tx, registry, stack string) error {
	r := find(tx.Snapshot(), registry, stack)
	if r == nil && stack != "" {
		return model.Errorf(model.NotFound, "stack %s has no credentials of its own for registry %s", stack, registry)
	}
	if r == nil {
		return model.Errorf(model.NotFound, "the swarm has no credentials for registry %s", registry)
	}
	return tx.Remove(model.Resources, r.GetId())
}

// Given returns a task as its node gets it: with the swarm's credentials if it still has to pull its image
// and its service has none of its own. The task itself stays as it is.
func Given(s *store.Snapshot, t *api.Task) *api.Task {
	c := t.GetSpec().GetContainer()
	if c == nil || t.GetStatus().GetState() >= api.TaskState_READY || !anonymous(c.GetPullOptions().GetRegistryAuth()) {
		return t
	}
	l := For(s, c.GetImage(), t.GetServiceAnnotations().GetName())
	if l == nil {
		return t
	}
	t = model.Clone(t)
	t.GetSpec().GetContainer().PullOptions = &api.ContainerSpec_PullOptions{RegistryAuth: encode(l)}
	return t
}

// anonymous reports whether a service's credentials are none: Docker's client sends an empty object when
// nobody is logged in.
func anonymous(auth string) bool { return auth == "" || strings.TrimRight(auth, "=") == "e30" }

// encode writes credentials as services have them.
func encode(l *skepv1.RegistryLogin) string {
	data, err := json.Marshal(map[string]string{"username": l.GetUsername(), "password": l.GetPassword(), "serveraddress": l.GetRegistry()})
	if err != nil {
		return "" // texts can always be written
	}
	return base64.URLEncoding.EncodeToString(data)
}
