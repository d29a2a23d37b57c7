package admission_test

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// newTeams returns fixture.Teams with a second node, whose daemon has port 8443, and the calls of both operators.
func newTeams(t *testing.T) (s socketSwarm, anna, bert context.Context) {
	t.Helper()
	anna, o, state := fixture.Teams(t)
	s = socketSwarm{t, o, state}
	n := fixture.SkepNode("n2", api.NodeRole_WORKER, "", "")
	n.Description.Engine.Labels[ports.DaemonLabel] = "8443"
	s.store(func(tx *store.Tx) error { return tx.Create(n) })
	return s, anna, fixture.As(t.Context(), "bert")
}

func (s socketSwarm) create(ctx context.Context, name string, edits ...func(*api.ServiceSpec)) error {
	_, err := s.ops.CreateService(ctx, &api.CreateServiceRequest{Spec: fixture.Spec(name, edits...)})
	return err
}

// wantStatus checks whether an admin's status has a problem or a note with a code.
func (s socketSwarm) wantStatus(code string, want bool) {
	s.Helper()
	overview, found := health.Evaluate(health.Input{State: s.state.View()}, time.Now()), false
	for _, p := range append(overview.GetDetails(), overview.GetNotes()...) {
		found = found || p.GetCode() == code
	}
	if found != want {
		s.Errorf("status has %s: %v, want %v", code, found, want)
	}
}

func hostPort(port uint32, node string) func(*api.ServiceSpec) {
	return func(spec *api.ServiceSpec) {
		fixture.WithPorts(fixture.Port(api.PortConfig_HOST, port, 80))(spec)
		if node != "" {
			spec.Task.Placement = &api.Placement{Constraints: []string{"node.id==" + node}}
		}
	}
}

func image(name string) func(*api.ServiceSpec) {
	return fixture.WithContainer(func(c *api.ContainerSpec) { c.Image = name })
}

const (
	taken   = "already in use by a service of another stack"
	forward = api.UpdateServiceRequest_NONE
)

func TestHostPortClaims(t *testing.T) {
	t.Parallel()
	s, anna, bert := newTeams(t)
	s.want(s.update(anna, forward, hostPort(7000, "n1")), "")
	s.want(s.create(anna, "shop_twin", hostPort(7000, "n1")), "")
	s.want(s.create(bert, "blog_a", hostPort(7000, "")), taken)
	s.want(s.create(bert, "blog_a", hostPort(7000, "future")), taken)
	s.want(s.create(bert, "blog_a", hostPort(7000, "n2")), "")
	s.want(s.update(anna, forward, hostPort(7000, "")), taken)
	s.want(s.create(bert, "blog_b", hostPort(8443, "")), "web UI or metrics")
	s.want(s.create(bert, "blog_b", hostPort(8443, "n1")), "")
	s.wantStatus("claim-conflict", false)

	// A port stays claimed while an automatic rollback may return to it.
	s.want(s.update(anna, forward, hostPort(7001, "")), "")
	fixture.SucceedRollouts(t, s.state)
	s.want(s.update(anna, forward, image("busybox:2")), "")
	s.want(s.create(bert, "blog_c", hostPort(7001, "")), taken)
	fixture.SucceedRollouts(t, s.state)
	s.want(s.create(bert, "blog_c", hostPort(7001, "")), "")

	// The previous spec has no right to a port that it has given up.
	s.want(s.update(anna, api.UpdateServiceRequest_PREVIOUS), taken)
	s.want(s.update(anna, forward, hostPort(7001, "")), taken)
}

func TestFailedRolloutKeepsPreviousPorts(t *testing.T) {
	t.Parallel()
	s, anna, bert := newTeams(t)
	s.want(s.update(anna, forward, hostPort(7000, "")), "")
	fixture.SucceedRollouts(t, s.state)
	s.want(s.update(anna, forward, image("busybox:2")), "")
	s.store(func(tx *store.Tx) error { // the next update keeps the previous spec, and may be rolled back to it
		service := model.Clone(tx.Snapshot().Service("s1"))
		record := rollout.Of(tx.Snapshot(), service)
		rollout.Current(record).Phase = rollout.Failed
		return errors.Join(rollout.Save(tx, service, record), tx.Update(service))
	})
	s.want(s.create(bert, "blog_a", hostPort(7000, "")), taken)
}

func TestTaskKeepsItsIngressPort(t *testing.T) {
	t.Parallel()
	s, _, bert := newTeams(t)
	port := fixture.WithPorts(fixture.Port(api.PortConfig_INGRESS, 7000, 80))
	s.store(func(tx *store.Tx) error { // which a paused update has left running
		return tx.Create(&api.Task{
			Id: "old", ServiceId: "s1", Slot: 1, NodeId: "n1", DesiredState: api.TaskState_RUNNING,
			Status: &api.TaskStatus{State: api.TaskState_RUNNING}, Endpoint: &api.Endpoint{Spec: fixture.Spec("shop_web", port).GetEndpoint()},
		})
	})
	s.want(s.create(bert, "blog_a", port), taken)
	s.store(func(tx *store.Tx) error { return tx.Remove(model.Tasks, "old") })
	s.want(s.create(bert, "blog_a", port), "")
}

func TestEarlierConflicts(t *testing.T) {
	t.Parallel()
	s, anna, _ := newTeams(t)
	s.store(func(tx *store.Tx) error {
		service := model.Clone(tx.Snapshot().Service("s1"))
		service.Spec = fixture.Spec("shop_web", hostPort(7000, ""), image("blog-web:1"))
		return errors.Join(tx.Update(service), tx.Create(fixture.Service("s3", "blog_a", hostPort(7000, ""))))
	})
	s.wantStatus("claim-conflict", true)
	s.want(s.update(anna, forward, hostPort(7000, ""), image("shop-web:1")), "")
	s.want(s.update(anna, api.UpdateServiceRequest_PREVIOUS), "")
	s.want(s.update(anna, forward, image("blog-web:2")), "without a digest")
	s.want(s.update(anna, forward, image("blog/public@sha256:"+strings.Repeat("0", 64))), "")
}

func TestNetworkClaims(t *testing.T) {
	t.Parallel()
	s, anna, _ := newTeams(t)
	create := func(spec *api.NetworkSpec) error {
		spec.Annotations = &api.Annotations{Name: "shop_net"}
		_, err := s.ops.CreateNetwork(anna, &api.CreateNetworkRequest{Spec: spec})
		return err
	}
	subnet := func(text string) *api.NetworkSpec {
		return &api.NetworkSpec{Ipam: &api.IPAMOptions{Configs: []*api.IPAMConfig{{Subnet: text}}}}
	}
	s.want(create(subnet("10.128.0.0/9")), "a subnet as large as")
	s.store(func(tx *store.Tx) error { return tx.Remove(model.Networks, "ing") })
	s.want(create(&api.NetworkSpec{Ingress: true}), "the ingress network")
	s.want(create(subnet("10.128.0.0/16")), "")
	s.want(s.create(anna, "shop_a", func(spec *api.ServiceSpec) {
		spec.Task.Networks = []*api.NetworkAttachmentConfig{{Target: "w3", Addresses: []string{"10.0.0.9"}}}
	}), "choose the address")
}

func TestAddressClaims(t *testing.T) {
	t.Parallel()
	s, anna, bert := newTeams(t)
	s.store(func(tx *store.Tx) error {
		n := model.Clone(tx.Snapshot().Network("w3"))
		n.Ipam = &api.IPAMOptions{Configs: []*api.IPAMConfig{{Subnet: "10.77.0.0/28"}}} // 13 addresses
		return tx.Update(n)
	})
	shared := func(replicas uint64) func(*api.ServiceSpec) {
		return func(spec *api.ServiceSpec) {
			spec.Task.Networks, spec.GetReplicated().Replicas = []*api.NetworkAttachmentConfig{{Target: "w3"}}, replicas
		}
	}
	s.want(s.update(anna, forward, shared(13)), "too few addresses for it, by 1")
	s.want(s.update(anna, forward, shared(12)), "")
	s.want(s.update(anna, forward, shared(8)), "")
	s.want(s.create(bert, "blog_a", shared(1)), "")
	s.want(s.create(bert, "blog_b", shared(0)), "too few addresses for it, by 1")
	s.wantStatus("claim-conflict", false)
	s.want(s.create(t.Context(), "admins", shared(1)), "")
	s.wantStatus("claim-conflict", true)
	s.want(s.update(anna, forward, shared(8), image("busybox:2")), "")
}

// narrowFront gives the network front 13 addresses, and adds a node.
func (s routeSwarm) narrowFront(n *api.Node) {
	s.store(func(tx *store.Tx) error {
		network := model.Clone(tx.Snapshot().Network("front"))
		network.Ipam = &api.IPAMOptions{Configs: []*api.IPAMConfig{{Subnet: "10.77.0.0/28"}}}
		return errors.Join(tx.Update(network), tx.Create(n))
	})
}

func inFront(replicas uint64) func(*api.ServiceSpec) {
	return func(spec *api.ServiceSpec) {
		spec.Task.Networks, spec.GetReplicated().Replicas = []*api.NetworkAttachmentConfig{{Target: "front"}}, replicas
	}
}

func TestRoutersClaimAddresses(t *testing.T) {
	t.Parallel()
	s, anna := newRouteSwarm(t)
	s.mustGrant("shop.test", "shop")
	router := fixture.SkepNode("n2", api.NodeRole_WORKER, "", "")
	router.Description.Engine.Labels[routespec.RouterLabel] = "true"
	s.narrowFront(router)
	s.want(s.create(fixture.As(t.Context(), "bert"), "blog_a", inFront(7)), "")
	s.want(s.update(anna, forward, inFront(2)), "")
	s.want(s.update(anna, forward, inFront(2), routed("shop.test")), "too few addresses for it, by 1")
}

func TestEnginesClaimAddresses(t *testing.T) {
	t.Parallel()
	s, anna := newRouteSwarm(t)
	engine := fixture.Node("n2", api.NodeRole_WORKER, api.NodeStatus_READY)
	engine.Description.Engine = &api.EngineDescription{EngineVersion: "29.0.0"}
	s.narrowFront(engine)
	s.want(s.create(fixture.As(t.Context(), "bert"), "blog_a", inFront(7)), "")
	s.want(s.update(anna, forward, inFront(2)), "too few addresses for it, by 1")
	s.want(s.update(anna, forward, inFront(1)), "")
}

func TestBudgetOfIdleObjects(t *testing.T) {
	t.Parallel()
	s, _, bert := newTeams(t)
	s.store(func(tx *store.Tx) error {
		return quotas.Put(tx, rand.Reader, &skepv1.StackLimit{Stack: "blog", Most: &skepv1.Amounts{Services: new(int64(2)), Configs: new(int64(1))}})
	})
	idle := func(spec *api.ServiceSpec) { spec.GetReplicated().Replicas = 0 }
	s.want(s.create(bert, "blog_a", idle), "")
	s.want(s.create(bert, "blog_b", idle), "would have 3 services")
	_, err := s.ops.CreateConfig(bert, &api.CreateConfigRequest{Spec: &api.ConfigSpec{Annotations: &api.Annotations{Name: "blog_c"}, Data: []byte("x")}})
	s.want(err, "would have 2 configs")
}

func TestPrivilegedServiceOnTeamVolume(t *testing.T) {
	t.Parallel()
	s, _, _ := newTeams(t)
	mounts := func(list ...*api.Mount) func(*api.ServiceSpec) {
		return fixture.WithContainer(func(c *api.ContainerSpec) { c.Mounts = list })
	}
	volume, bind := &api.Mount{Type: api.Mount_VOLUME, Source: "blog_data", Target: "/d"}, &api.Mount{Type: api.Mount_BIND, Source: "/", Target: "/h"}
	s.want(s.create(t.Context(), "plain", mounts(volume)), "")
	s.wantStatus("privileged-input", false)
	s.want(s.create(t.Context(), "agent", mounts(volume, bind)), "")
	s.wantStatus("privileged-input", true)
	if text := strings.Join(warning.Texts(admission.Warnings(s.state.View(), nil, fixture.Spec("agent", mounts(volume, bind)))), "\n"); !strings.Contains(text, "stack blog can write") {
		t.Errorf("the warnings: %s", text)
	}
}
