package netpolicy_test

import (
	"crypto/rand"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/netpolicy"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	core "github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// shopMember is a service of the stack that its name begins with, in networks.
func shopMember(name, reaches string, networks ...string) *api.Service {
	s := fixture.Service("id-"+name, name, fixture.WithLabel("com.docker.stack.namespace", strings.Split(name, "_")[0]),
		fixture.WithLabel(netspec.ReachLabel, reaches))
	for _, id := range networks {
		s.Spec.Task.Networks = append(s.Spec.Task.Networks, &api.NetworkAttachmentConfig{Target: id})
	}
	return s
}

// shop is a swarm with a node that enforces policies, and one with Docker Engine.
func shop(t *testing.T) (*netpolicy.Server, *replica.Memory) {
	t.Helper()
	able, engine := fixture.Node("1", api.NodeRole_MANAGER, api.NodeStatus_READY), fixture.Node("2", api.NodeRole_WORKER, api.NodeStatus_READY)
	able.Description.Engine = &api.EngineDescription{Labels: map[string]string{netspec.PoliciesLabel: "1", feature.LevelLabel: "4"}}
	engine.Description.Engine = &api.EngineDescription{EngineVersion: "20.10.24"}
	back := fixture.Overlay("back", "shop_default")
	web := shopMember("shop_web", "", "back", "front")
	web.Endpoint = &api.Endpoint{Ports: []*api.PortConfig{{TargetPort: 80, PublishedPort: 8080}}}
	state := fixture.NewState(
		t, able, engine, fixture.Node("3", api.NodeRole_MANAGER, api.NodeStatus_READY), // it is too old at first
		back, fixture.Overlay("front", "front"), fixture.Overlay("other", "other"),
		shopMember("shop_db", "web:5432, ghost", "back"), web, shopMember("shop_worker", "", "back"),
		shopMember("blog_web", "", "other"), shopMember("traefik", "", "front"),
		&api.Task{
			Id: "t1", ServiceId: "id-shop_db", NodeId: "2", Slot: 1, DesiredState: api.TaskState_RUNNING,
			ServiceAnnotations: &api.Annotations{Name: "shop_db"},
			Status:             &api.TaskStatus{State: api.TaskState_RUNNING}, Networks: []*api.NetworkAttachment{{Network: back}},
		},
	)
	return netpolicy.New(state, rand.Reader), state
}

// TestCloseNetworks: a dry run changes nothing and says what closing would.
func TestCloseNetworks(t *testing.T) {
	p, state := shop(t)
	ask := func(req *skepv1.ChangeNetPoliciesRequest) *skepv1.ListNetPoliciesResponse {
		t.Helper()
		resp, err := p.ChangeNetPolicies(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		return resp
	}

	dry := ask(&skepv1.ChangeNetPoliciesRequest{Close: []string{"shop_default"}, DryRun: true})
	var got []string
	for _, s := range dry.GetNetworks()[0].GetServices() {
		got = append(got, s.GetService()+": "+strings.Join(s.GetAllowed(), ",")+" not "+strings.Join(s.GetRefused(), ","))
	}
	want := []string{
		"shop_db: shop_web:5432,shop_ghost not shop_worker", "shop_web:  not shop_db,shop_worker", "shop_worker:  not shop_db,shop_web",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("who reaches whom (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]string{"host2 (Docker Engine): shop_db"}, dry.GetLeaving()); diff != "" {
		t.Errorf("who leaves (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]string{"service shop_db: label skep.reach lets shop_ghost in, but there is no such service"},
		dry.GetNotes()); diff != "" {
		t.Errorf("notes (-want +got):\n%s", diff)
	}
	if closed := state.View().ClosedNetworks(); len(closed) > 0 {
		t.Errorf("a dry run closed %v", closed)
	}
	ask(&skepv1.ChangeNetPoliciesRequest{Close: []string{"back"}})
	if diff := cmp.Diff([]string{"back"}, state.View().ClosedNetworks()); diff != "" {
		t.Errorf("closed (-want +got):\n%s", diff)
	}
	_, err := p.ChangeNetPolicies(t.Context(), &skepv1.ChangeNetPoliciesRequest{Close: []string{"nothing"}})
	fixture.WantStatus(t, err, codes.NotFound, "network nothing not found")

	ask(&skepv1.ChangeNetPoliciesRequest{CloseAll: true})
	o := ops.New(ops.Config{State: state, Membership: fixture.Members(nil)})
	create := func(name, value string) error {
		s := &api.NetworkSpec{Annotations: &api.Annotations{Name: name}}
		if value != "" {
			s.Annotations.Labels = map[string]string{netspec.ClosedLabel: value}
		}
		_, err := o.CreateNetwork(t.Context(), &api.CreateNetworkRequest{Spec: s})
		return err
	}
	fixture.WantStatus(t, create("fresh", ""), codes.OK, "")
	fixture.WantStatus(t, create("loose", "false"), codes.PermissionDenied,
		"network loose: rule closed-networks refuses the label skep.closed=false: …")
	fixture.WantStatus(t, create("odd", "yes"), codes.InvalidArgument, "network odd: label skep.closed=yes must be true or false")
	if n := state.View().Network(state.View().IDByName(model.Networks, "fresh")); !netspec.Closed(n) {
		t.Errorf("a new network is open: %v", n)
	}
	ask(&skepv1.ChangeNetPoliciesRequest{OpenAll: true})
	if closed := state.View().ClosedNetworks(); len(closed) > 0 || state.View().NetPolicy().GetClosesNew() {
		t.Errorf("still closed: %v", closed)
	}
}

// TestLabels: a mistake in a label is said at once, with the service and the label.
func TestLabels(t *testing.T) {
	_, state := shop(t)
	o := ops.New(ops.Config{State: state, Membership: fixture.Members(nil)})
	create := func(edits ...func(*api.ServiceSpec)) error {
		_, err := o.CreateService(t.Context(), &api.CreateServiceRequest{Spec: fixture.Spec("new", edits...)})
		return err
	}
	fixture.WantStatus(t, create(fixture.WithLabel(netspec.ReachLabel, "web:htp")), codes.InvalidArgument,
		`service new: label skep.reach: port "htp" is not …`)
	fixture.WantStatus(t, create(fixture.WithLabel(netspec.EgressLabel, "nowhere")), codes.InvalidArgument,
		`service new: label skep.outward: "nowhere" is not an address range …`)
	fixture.WantStatus(t, create(fixture.WithContainer(func(c *api.ContainerSpec) { c.Labels = map[string]string{netspec.ReachLabel: "web"} })),
		codes.InvalidArgument,
		"service new: label skep.reach is on its containers, where it has no effect: …")
	fixture.WantStatus(t, create(fixture.WithContainer(func(c *api.ContainerSpec) { c.Labels = map[string]string{"skep.https.auth": "a.test"} })),
		codes.InvalidArgument, "service new: label skep.https.auth is on its containers, where it has no effect: …")
	fixture.WantStatus(t, create(fixture.WithLabel(netspec.ReachLabel, "web")), codes.OK, "")
}

// TestEgressRules: an administrator's rule for a stack, and its end.
func TestEgressRules(t *testing.T) {
	p, state := shop(t)
	set := func(stack, rule string) error {
		_, err := p.ChangeNetPolicies(t.Context(), &skepv1.ChangeNetPoliciesRequest{Outward: []*skepv1.OutwardRule{{Stack: stack, Rule: rule}}})
		return err
	}
	fixture.WantStatus(t, set("shop", "198.51.100.0/24"), codes.OK, "")
	fixture.WantStatus(t, set("", "not 198.51.100.7 not 198.51.100.9:smtp"), codes.OK, "")
	fixture.WantStatus(t, set("", "example.com"), codes.InvalidArgument, "the rule example.com: …")
	for _, c := range [][2]string{
		{"shop_web 198.51.100.8", "yes: no egress rule restricts traffic to it"},
		{
			"shop_web 198.51.100.7:443",
			`no: the rule "not 198.51.100.7 not 198.51.100.9:smtp" for all services forbids it; an admin can change it with skep net policy egress`,
		},
		{
			"shop_web 198.51.100.9",
			"yes: no egress rule restricts traffic to it; some ports there are an exception: ask about one, as in 198.51.100.9:443",
		},
		{
			"shop_web 198.51.100.9:25",
			`no: the rule "not 198.51.100.7 not 198.51.100.9:smtp" for all services forbids it; an admin can change it with skep net policy egress`,
		},
		{
			"shop_web 203.0.113.1",
			`no: the rule "198.51.100.0/24" for services of the stack shop forbids it; an admin can change it with skep net policy egress`,
		},
		{"blog_web 203.0.113.1", "yes: no egress rule restricts traffic to it"},
	} {
		explains(t, p, c[0], c[1])
	}
	fixture.WantStatus(t, set("shop", "all"), codes.OK, "")
	if n := len(state.View().NetPolicy().GetOutward()); n != 1 {
		t.Errorf("%d rules are left", n)
	}
}

// A user with the scope shop may create Shop_web, so the rules of shop must apply to it.
func TestEgressRulesIgnoreCase(t *testing.T) {
	p, state := shop(t)
	set := func(stack, rule string) {
		t.Helper()
		_, err := p.ChangeNetPolicies(t.Context(), &skepv1.ChangeNetPoliciesRequest{Outward: []*skepv1.OutwardRule{{Stack: stack, Rule: rule}}})
		fixture.WantStatus(t, err, codes.OK, "")
	}
	set("Shop", "none")
	rules := core.RulesIn(state.View())
	for _, service := range []string{"shop_web", "Shop_web", "SHOP_web"} {
		if rules.Of(service).Unrestricted() {
			t.Errorf("the rule does not apply to %s", service)
		}
	}
	explains(t, p, "shop_web 203.0.113.1",
		`no: the rule "none" for services of the stack Shop forbids it; an admin can change it with skep net policy egress`)
	set("shop", "all")
	if left := state.View().NetPolicy().GetOutward(); len(left) != 0 {
		t.Errorf("rules are left: %v", left)
	}
}

func explains(t *testing.T, p *netpolicy.Server, question, want string) {
	t.Helper()
	from, to, _ := strings.Cut(question, " ")
	a, err := p.ExplainReach(t.Context(), &skepv1.ExplainReachRequest{From: from, To: to})
	if err != nil {
		t.Errorf("%s: %v", question, err)
		return
	}
	got := "no: "
	if a.GetReachable() {
		got = "yes: "
	}
	got += strings.Join(a.GetReasons(), "; ")
	if a.GetCommand() != "" {
		got += " $ " + a.GetCommand()
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", question, diff)
	}
}

// TestExplainReach answers who may reach whom, in open and in closed networks.
func TestExplainReach(t *testing.T) {
	p, state := shop(t)
	explains(t, p, "shop_worker shop_db:5432", "yes: network shop_default is open: all services in it reach each other")
	if _, err := p.ChangeNetPolicies(t.Context(), &skepv1.ChangeNetPoliciesRequest{Close: []string{"shop_default"}}); err != nil {
		t.Fatal(err)
	}
	for _, c := range [][2]string{
		{"shop_web shop_db:5432", "yes: network shop_default is closed, and the label skep.reach of shop_db lets shop_web:5432 in"},
		{"shop_web shop_db:postgres", "yes: network shop_default is closed, and the label skep.reach of shop_db lets shop_web:5432 in"},
		{"shop_web shop_db:22", "no: network shop_default is closed, and the label skep.reach of shop_db lets only shop_web:5432 in" +
			" $ docker service update --label-add 'skep.reach=web:5432, ghost, web:22' shop_db"},
		{
			"shop_worker shop_db:5432",
			"no: network shop_default is closed, and the label skep.reach=web:5432, ghost of shop_db does not name shop_worker" +
				" $ docker service update --label-add 'skep.reach=web:5432, ghost, worker:5432' shop_db",
		},
		{"shop_db shop_worker", "no: network shop_default is closed, and shop_worker has no label skep.reach that lets anybody in" +
			" $ docker service update --label-add 'skep.reach=db' shop_worker"},
		{"shop_db shop_db:5432", "yes: network shop_default is closed, but tasks of one service always reach each other"},
		{"blog_web shop_db", "no: they have no network in common $ docker service update --network-add shop_default blog_web"},
		{
			"traefik shop_web:80", "yes: network front is open: all services in it reach each other; its port 80 is published: " +
				"any client that reaches the nodes can connect on port 8080",
		},
		{"shop_worker shop_web:80", "yes: its port 80 is published: any client that reaches the nodes can connect on port 8080"},
		{"outside shop_web:80", "yes: its port 80 is published: any client that reaches the nodes can connect on port 8080"},
		{"outside shop_db:5432", "no: it publishes no such port"},
	} {
		explains(t, p, c[0], c[1])
	}
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		web := model.Clone(tx.Snapshot().Service(tx.Snapshot().IDByName(model.Services, "shop_web")))
		web.Spec.Annotations.Labels[netspec.PublishAddressLabel] = "8080=127.0.0.1"
		return tx.Update(web)
	}); err != nil {
		t.Fatal(err)
	}
	explains(t, p, "outside shop_web:80", "no: it publishes no such port")
	_, err := p.ExplainReach(t.Context(), &skepv1.ExplainReachRequest{From: "shop_web", To: "outside"})
	fixture.WantStatus(t, err, codes.InvalidArgument,
		"outside has many addresses: to ask where shop_web may go, name one, as in 198.51.100.7:443")
	_, err = p.ExplainReach(t.Context(), &skepv1.ExplainReachRequest{From: "shop_web", To: "nothing:80"})
	fixture.WantStatus(t, err, codes.NotFound, "service or task nothing not found")
}
