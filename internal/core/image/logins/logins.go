// Package logins decides which registry credentials a swarm uses for an image. The swarm stores one login per
// registry, plus one for each stack that has its own, as resources of kind Kind. Credentials are sent only to
// nodes that are about to pull.
//
// The functions read an immutable snapshot or write within a transaction, and keep no state. They do not
// check whether a registry accepts the credentials.
package logins

import (
	"encoding/base64"
	"encoding/json"
	"io"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// Kind is the kind of the resources that hold credentials. Their names begin with it, too.
const Kind = "skep.registry-login"

// Hub is the default registry for image references that specify none.
const Hub = "docker.io"

func records() store.Collection[*skepv1.RegistryLogin] {
	return store.Collection[*skepv1.RegistryLogin]{
		Kind:        Kind,
		Description: "credentials of registries, kept by skep registry login",
	}
}

// All returns the stored credentials.
func All(s *store.Snapshot) []*skepv1.RegistryLogin { return records().List(s, "") }

// Registry returns the registry of an image reference, following Docker's rules.
func Registry(image string) string {
	first, _, ok := strings.Cut(image, "/")
	isHost := strings.ContainsAny(first, ".:") || first == "localhost" || strings.ToLower(first) != first
	if !ok || !isHost || first == "index.docker.io" {
		return Hub
	}
	return first
}

func key(registry, stack string) string {
	if stack != "" {
		registry += "/" + stack
	}
	return strings.ToLower(registry)
}

// Stacks returns the sorted stacks that have their own credentials for an image's registry.
func Stacks(s *store.Snapshot, image string) []string {
	var out []string
	for _, l := range records().List(s, key(Registry(image), "")) {
		out = append(out, stackname.Key(l.GetStack()))
	}
	slices.Sort(out)
	return out
}

// Read returns the credentials in a resource, or nil if it holds none.
func Read(r *api.Resource) *skepv1.RegistryLogin { return records().Decode(r) }

// For returns the credentials for a service's image: those of its stack, or else the swarm-wide ones. It returns
// nil if there are none.
func For(s *store.Snapshot, image, service string) *skepv1.RegistryLogin {
	own := Stacks(s, image)
	if len(own) > 0 { // otherwise there is no need to list all stacks
		own = []string{stackname.Owner(service, slices.Concat(own, users.Stacks(s)))}
	}
	return First(s, image, own)
}

// First returns the credentials for an image from the first of stacks that has any, or else the swarm-wide ones.
// It returns nil if there are none.
func First(s *store.Snapshot, image string, stacks []string) *skepv1.RegistryLogin {
	for _, stack := range append(slices.Clip(stacks), "") {
		if l := records().Get(s, key(Registry(image), stack)); l != nil {
			return l
		}
	}
	return nil
}

// Put stores credentials for a registry and, optionally, a stack, replacing any existing ones. IDs are taken
// from random.
func Put(tx *store.Tx, random io.Reader, l *skepv1.RegistryLogin) error {
	return records().Put(tx, random, key(l.GetRegistry(), l.GetStack()), l)
}

// Remove deletes a stack's credentials for a registry, or the swarm-wide ones if stack is empty.
func Remove(tx *store.Tx, registry, stack string) error {
	r := records().Resource(tx.Snapshot(), key(registry, stack))
	if r == nil && stack != "" {
		return model.Errorf(model.NotFound, "stack %s has no credentials of its own for registry %s", stack, registry)
	}
	if r == nil {
		return model.Errorf(model.NotFound, "the swarm has no credentials for registry %s", registry)
	}
	return tx.Remove(model.Resources, r.GetId())
}

// fallbackKey is the field of a service's credentials that holds the swarm's. Docker Engines and older nodes ignore it.
const fallbackKey = "skepFallback"

// Given returns the task to send to its node, with the swarm's credentials added if it has yet to pull its image. They
// follow those of its service, which may have expired. It does not modify t.
func Given(s *store.Snapshot, t *api.Task) *api.Task {
	c := t.GetSpec().GetContainer()
	if c == nil || t.GetStatus().GetState() >= api.TaskState_READY {
		return t
	}
	l := For(s, c.GetImage(), t.GetServiceAnnotations().GetName())
	if l == nil {
		return t
	}
	auth := encode(map[string]any{"username": l.GetUsername(), "password": l.GetPassword(), "serveraddress": l.GetRegistry()})
	if own := decode(c.GetPullOptions().GetRegistryAuth()); len(own) > 0 { // a client that is not logged in sends an empty object
		own[fallbackKey] = auth
		auth = encode(own)
	}
	t = model.Clone(t)
	t.GetSpec().GetContainer().PullOptions = &api.ContainerSpec_PullOptions{RegistryAuth: auth}
	return t
}

// Try calls a registry with the credentials of a task as Given returns it, and with the swarm's if it denies the
// service's. If it denies both, Try returns the first error.
func Try(auth string, call func(auth string) error) error {
	err := call(auth)
	if fallback, _ := decode(auth)[fallbackKey].(string); fallback != "" && model.KindOf(err) == model.Denied {
		if second := call(fallback); model.KindOf(second) != model.Denied {
			return second
		}
	}
	return err
}

// decode reads credentials as they appear in a service spec. It returns nil if they are malformed.
func decode(auth string) (fields map[string]any) {
	data := unwrap(auth)
	if json.Unmarshal(data, &fields) != nil {
		return nil
	}
	return fields
}

func encode(fields map[string]any) string {
	data, err := json.Marshal(fields)
	if err != nil {
		return "" // unreachable: they are strings, or were read from JSON
	}
	return base64.URLEncoding.EncodeToString(data)
}

// Decode returns the credentials in a value of X-Registry-Auth, or nil if it has none or is malformed.
func Decode(auth string) *registry.AuthConfig {
	config := new(registry.AuthConfig)
	if json.Unmarshal(unwrap(auth), config) != nil || *config == (registry.AuthConfig{}) {
		return nil
	}
	return config
}

// unwrap decodes any variant of base64.
func unwrap(auth string) []byte {
	data, _ := base64.RawURLEncoding.DecodeString(strings.NewReplacer("+", "-", "/", "_", "=", "").Replace(auth))
	return data
}
