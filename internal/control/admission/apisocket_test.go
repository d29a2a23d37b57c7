package admission_test

import (
	"context"
	"crypto/rand"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/apigrant"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func socket(level, stacks string) func(*api.ServiceSpec) {
	return func(s *api.ServiceSpec) {
		s.Annotations.Labels = map[string]string{apigrant.Label: level}
		if stacks != "" {
			s.Annotations.Labels[apigrant.StacksLabel] = stacks
		}
	}
}

// socketSwarm is fixture.Teams, whose service shop_web has the task t1.
type socketSwarm struct {
	*testing.T

	ops   *ops.Ops
	state *replica.Memory
}

func newSocketSwarm(t *testing.T) (s socketSwarm, anna context.Context) {
	t.Helper()
	anna, o, state := fixture.Teams(t)
	return socketSwarm{t, o, state}, anna
}

func (s socketSwarm) want(err error, text string) {
	s.Helper()
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		s.Errorf("%v, want %q", err, text)
	}
}

func (s socketSwarm) store(change func(*store.Tx) error) {
	s.Helper()
	if _, err := s.state.Update(s.Context(), change); err != nil {
		s.Fatal(err)
	}
}

func (s socketSwarm) update(ctx context.Context, rollback api.UpdateServiceRequest_Rollback, edits ...func(*api.ServiceSpec)) error {
	_, err := s.ops.UpdateService(ctx, &api.UpdateServiceRequest{
		ServiceId: "s1", ServiceVersion: fixture.Version(s.T, s.state, model.Services, "s1"), Spec: fixture.Spec("shop_web", edits...),
		Rollback: rollback,
	})
	return err
}

// restart gives t1 the service's current labels.
func (s socketSwarm) restart() {
	s.store(func(tx *store.Tx) error {
		task := model.Clone(tx.Snapshot().Task("t1"))
		task.ServiceAnnotations = tx.Snapshot().Service("s1").GetSpec().GetAnnotations()
		return tx.Update(task)
	})
}

func (s socketSwarm) wantGrant(want string) {
	s.Helper()
	g, err := users.TaskGrant(s.state.View(), "t1")
	if err == nil && g.String() != want || err != nil && !strings.Contains(err.Error(), want) {
		s.Errorf("the task has %v, %v, want %s", g, err, want)
	}
}

func TestSocketCreation(t *testing.T) {
	t.Parallel()
	s, anna := newSocketSwarm(t)
	s.store(func(tx *store.Tx) error {
		return users.Put(tx, rand.Reader, &skepv1.User{
			Name: "eve", Role: "operator", Stacks: []string{"shop_eu"}, Certificates: []*skepv1.UserCertificate{{Digest: "eve"}},
		})
	})
	otto := wire.WithPrincipal(t.Context(), &skepv1.Person{Who: "otto", Role: "operator"})
	create := func(ctx context.Context, name string, edits ...func(*api.ServiceSpec)) error {
		_, err := s.ops.CreateService(ctx, &api.CreateServiceRequest{Spec: fixture.Spec(name, edits...)})
		return err
	}
	s.want(create(anna, "shop_a", socket("operator", "")), "")
	s.want(create(anna, "shop_b_c", socket("operator", "shop")), "")
	s.want(create(anna, "shop_x", socket("discovery", "*")), "is discovery of all stacks, which is more than anna may do")
	s.want(create(anna, "shop_x", socket("viewer", "shop,blog")), "more than anna may do")
	s.want(create(anna, "shop_x", socket("viewer", "shop_future")), "needs the role admin")
	s.want(create(otto, "shop_x", socket("discovery", "*")), "needs the role admin")
	s.want(create(fixture.As(t.Context(), "eve"), "shop_eu_x", socket("viewer", ""), func(spec *api.ServiceSpec) {
		spec.Annotations.Labels[stackname.Label] = "shop"
	}), "names stack shop, which is not in the scope of user eve")
	s.want(create(t.Context(), "proxy", socket("discovery", "")), "the service is in none")
	s.want(create(t.Context(), "proxy", socket("root", "*")), "must be discovery, viewer or operator")
	s.want(create(t.Context(), "proxy", socket("discovery", "*"), fixture.WithContainer(func(c *api.ContainerSpec) {
		c.Mounts = []*api.Mount{{Type: api.Mount_BIND, Source: "/x", Target: "/run/docker.sock"}}
	})), "remove the mount at /run/docker.sock")
}

func TestSocketChanges(t *testing.T) {
	t.Parallel()
	s, anna := newSocketSwarm(t)
	const none, previous, refusal = api.UpdateServiceRequest_NONE, api.UpdateServiceRequest_PREVIOUS, "more than anna may do"
	wide, image := socket("viewer", "*"), fixture.WithContainer(func(c *api.ContainerSpec) { c.Image = "busybox:2" })
	s.want(s.update(anna, none, socket("viewer", "")), "")
	s.wantGrant("no longer has the API access") // it started without a socket
	s.restart()
	s.wantGrant("viewer of shop")
	s.want(s.update(t.Context(), none, wide), "")
	s.wantGrant("viewer of shop") // anna may have a process in this task
	s.restart()
	s.wantGrant("viewer of all stacks")
	s.want(s.update(anna, none, wide, func(spec *api.ServiceSpec) { spec.GetReplicated().Replicas = 0 }), "")
	s.want(s.update(anna, none, wide, image), refusal)
	s.want(s.update(anna, none, socket("viewer", ""), image), refusal)
	fixture.SucceedRollouts(t, s.state)
	s.want(s.update(t.Context(), none, socket("discovery", "")), "")
	s.wantGrant("discovery of shop")
	s.want(s.update(anna, previous), refusal)

	// An automatic rollback does not pass admission.
	s.store(func(tx *store.Tx) error {
		service := model.Clone(tx.Snapshot().Service("s1"))
		service.Spec, service.PreviousSpec = service.GetPreviousSpec(), nil
		return tx.Update(service)
	})
	s.wantGrant("viewer of all stacks")
	_, err := s.ops.RemoveService(anna, &api.RemoveServiceRequest{ServiceId: "s1"})
	s.want(err, "")
	s.wantGrant("has ended")
	for r := range s.state.View().Below(model.SocketApprovalKind) {
		t.Errorf("%v remains", r)
	}
}

// TestSocketLabelOfEarlierVersion grants nothing to a label that an operator stored while no manager checked it.
func TestSocketLabelOfEarlierVersion(t *testing.T) {
	t.Parallel()
	s, anna := newSocketSwarm(t)
	wide := socket("operator", "*")
	s.store(func(tx *store.Tx) error {
		service := model.Clone(tx.Snapshot().Service("s1"))
		service.Spec = fixture.Spec("shop_web", wide)
		return tx.Update(service)
	})
	s.want(s.update(anna, api.UpdateServiceRequest_NONE, wide, func(spec *api.ServiceSpec) { spec.Task.ForceUpdate++ }), "")
	image := fixture.WithContainer(func(c *api.ContainerSpec) { c.Image = "busybox:2" })
	s.want(s.update(t.Context(), api.UpdateServiceRequest_NONE, wide, image), "")
	s.restart()
	s.wantGrant("was set before the swarm supported it")
}
