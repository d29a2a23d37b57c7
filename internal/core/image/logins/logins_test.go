package logins

import (
	"crypto/rand"
	"encoding/base64"
	"slices"
	"testing"
	"time"

	"github.com/distribution/reference"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

func TestRegistry(t *testing.T) {
	for _, image := range []string{
		"alpine", "alpine:3", "me/app", "docker.io/me/app", "index.docker.io/me/app", "localhost/app", "localhost:5000/app:1",
		"registry.test/a/b/c",
		"10.0.0.1:5000/app@sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", "[::1]:5000/app", "UPPER/app",
	} {
		named, err := reference.ParseNormalizedNamed(image)
		if err != nil {
			t.Fatal(image, err)
		}
		if got := Registry(image); got != reference.Domain(named) {
			t.Errorf("%s: %s, want %s", image, got, reference.Domain(named))
		}
	}
}

// TestGiven: a node gets credentials with a task that has yet to pull, unless the service has its own.
func TestGiven(t *testing.T) {
	tx := store.Begin(store.Empty(), 1, time.Unix(0, 0))
	for _, password := range []string{"wax", "honey"} {
		if err := Put(tx, rand.Reader, &skepv1.RegistryLogin{Registry: "registry.test", Username: "bee", Password: password}); err != nil {
			t.Fatal(err)
		}
	}
	s := tx.Commit(1)
	if n := s.Len(model.Resources); n != 1 {
		t.Errorf("%d records for one registry", n)
	}
	task := func(image, auth string, state api.TaskState) *api.Task {
		c := &api.ContainerSpec{Image: image}
		if auth != "" {
			c.PullOptions = &api.ContainerSpec_PullOptions{RegistryAuth: auth}
		}
		return &api.Task{Id: "t", Spec: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: c}}, Status: &api.TaskStatus{State: state}}
	}
	const swarms = `{"password":"honey","serveraddress":"registry.test","username":"bee"}`
	for _, c := range []struct {
		name, image, own, want string
		state                  api.TaskState
	}{
		{"new", "registry.test/app", "", swarms, api.TaskState_ASSIGNED},
		{"waits for its image", "registry.test/app:1", "", swarms, api.TaskState_PREPARING},
		{"an update without a login", "registry.test/app", "e30=", swarms, api.TaskState_ASSIGNED},
		{"has its image", "registry.test/app", "", "", api.TaskState_READY},
		{"runs", "registry.test/app", "", "", api.TaskState_RUNNING},
		{"another registry", "other.test/app", "", "", api.TaskState_ASSIGNED},
		{"no registry", "app", "", "", api.TaskState_ASSIGNED},
		{
			"the service's own", "registry.test/app", "eyJ1c2VybmFtZSI6Im93biJ9",
			`{"skepFallback":"` + base64.URLEncoding.EncodeToString([]byte(swarms)) + `","username":"own"}`, api.TaskState_ASSIGNED,
		},
	} {
		stored := task(c.image, c.own, c.state)
		got, err := base64.URLEncoding.DecodeString(Given(s, stored).GetSpec().GetContainer().GetPullOptions().GetRegistryAuth())
		if err != nil || string(got) != c.want {
			t.Errorf("%s: %q, %v", c.name, got, err)
		}
		if d := cmp.Diff(task(c.image, c.own, c.state), stored, protocmp.Transform()); d != "" {
			t.Errorf("%s: the stored task changed: %s", c.name, d)
		}
	}
	if attachment := new(api.Task); Given(s, attachment) != attachment {
		t.Error("a task without a container changed")
	}
	tx = store.Begin(s, 2, time.Unix(0, 0))
	if err := Remove(tx, "Registry.test", ""); err != nil {
		t.Error(err)
	}
	if err := Remove(tx, "registry.test", ""); model.KindOf(err) != model.NotFound {
		t.Error(err)
	}
}

// TestStacksHaveTheirOwn: no stack gets the credentials of another one.
func TestStacksHaveTheirOwn(t *testing.T) {
	tx := store.Begin(store.Empty(), 1, time.Unix(0, 0))
	for _, l := range []*skepv1.RegistryLogin{
		{Registry: "registry.test", Username: "all"},
		{Registry: "registry.test", Username: "shop", Stack: "shop"},
		{Registry: "other.test", Username: "blog", Stack: "Blog"},
		{Registry: "registry.test.example", Username: "wiki", Stack: "wiki"},
	} {
		if err := Put(tx, rand.Reader, l); err != nil {
			t.Fatal(err)
		}
	}
	if err := users.Put(tx, rand.Reader, &skepv1.User{Name: "eve", Stacks: []string{"shop_eu"}}); err != nil {
		t.Fatal(err)
	}
	for _, c := range [][3]string{
		{"registry.test/app", "shop_web", "shop"},
		{"registry.test/app", "shop_eu_web", "all"},
		{"registry.test/app", "shop", "all"},
		{"registry.test/app", "blog_web", "all"},
		{"registry.test/app", "", "all"},
		{"other.test/app", "blog_web", "blog"},
		{"other.test/app", "shop_web", ""},
		{"registry.test.example/app", "shop_web", ""},
	} {
		if got := For(tx.Snapshot(), c[0], c[1]).GetUsername(); got != c[2] {
			t.Errorf("%s of service %q is pulled as %q, want %q", c[0], c[1], got, c[2])
		}
	}
	if got := Stacks(tx.Snapshot(), "registry.test/app"); !slices.Equal(got, []string{"shop"}) {
		t.Errorf("%q have their own", got)
	}
	if err := Remove(tx, "registry.test", "shop"); err != nil {
		t.Error(err)
	}
	if err := Remove(tx, "registry.test", "shop"); model.KindOf(err) != model.NotFound {
		t.Error(err)
	}
}
