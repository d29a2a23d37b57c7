package releases_test

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestPlanStack plans a deployment, changes what it is about, and looks at what the swarm has: a plan
// changes nothing.
func TestPlanStack(t *testing.T) {
	web := fixture.ShopService("shop_web", "web:1", 2)
	web.Task.Networks[0].Target = "n1"
	old := fixture.ShopService("shop_old", "old:1", 1)
	old.Task.Networks[0].Target = "n1"
	task := func(id string) *api.Task {
		return &api.Task{
			Id: id, ServiceId: "s1", Slot: 1, NodeId: "worker", Spec: web.GetTask(), SpecVersion: &api.Version{Index: 1},
			DesiredState: api.TaskState_RUNNING,
			Status:       &api.TaskStatus{State: api.TaskState_RUNNING},
		}
	}
	state := fixture.NewState(t,
		&api.Cluster{
			Id: "c", Spec: &api.ClusterSpec{Annotations: &api.Annotations{Name: "default"}},
			RootCa: &api.RootCA{JoinTokens: &api.JoinTokens{Manager: "secret"}},
		},
		&api.Node{
			Id: "worker", Spec: &api.NodeSpec{}, Status: &api.NodeStatus{State: api.NodeStatus_READY},
			Description: &api.NodeDescription{Hostname: "w1"},
		},
		&api.Network{Id: "n1", Spec: &api.NetworkSpec{Annotations: fixture.OfShop("shop_default")}},
		&api.Secret{Id: "x1", Spec: &api.SecretSpec{Annotations: fixture.OfShop("shop_key"), Data: []byte("value")}},
		&api.Service{Id: "s1", Spec: web, SpecVersion: &api.Version{Index: 1}}, &api.Service{Id: "s2", Spec: old},
		&api.Service{Id: "s3", Spec: &api.ServiceSpec{Annotations: &api.Annotations{Name: "shop_taken"}, Task: web.GetTask()}},
		task("t1"), task("t2"),
	)
	plans := releases.NewPlans(ops.New(ops.Config{State: state, Membership: fixture.Members{}}))
	plan := func(req *skepv1.PlanStackRequest) (string, string) {
		t.Helper()
		req.Stack = "shop"
		index := state.View().Index()
		got, err := plans.PlanStack(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		if state.View().Index() != index {
			t.Error("a plan changed the state")
		}
		var b strings.Builder
		for _, s := range got.GetSteps() {
			fmt.Fprintf(&b, "%s %s %s", s.GetAction(), s.GetKind(), s.GetName())
			for _, c := range s.GetChanges() {
				fmt.Fprintf(&b, "; %s %s>%s", c.GetWhat(), c.GetFrom(), c.GetTo())
			}
			if s.GetReplaced()+s.GetAdded()+s.GetRemoved() > 0 {
				fmt.Fprintf(&b, "; ~%d +%d -%d", s.GetReplaced(), s.GetAdded(), s.GetRemoved())
			}
			for _, r := range s.GetRefusals() {
				fmt.Fprintf(&b, "; %s: %s", strings.Join(r.GetNodeNames(), " "), r.GetReason())
			}
			fmt.Fprintln(&b, strings.TrimRight("; "+s.GetRefusal()+s.GetNote(), "; "))
		}
		return got.GetId(), b.String()
	}
	network := fixture.Encoded(t, &api.NetworkSpec{Annotations: fixture.OfShop("shop_default")},
		&api.NetworkSpec{Annotations: fixture.OfShop("shop_new")})
	key := &api.SecretSpec{Annotations: fixture.OfShop("shop_key"), Data: []byte("value")}
	same := &skepv1.PlanStackRequest{
		Networks: network, Secrets: fixture.Encoded(t, key), Services: fixture.Encoded(t, fixture.ShopService("shop_web", "web:1", 2)),
	}
	id, got := plan(same)
	if diff := cmp.Diff("keep network shop_default\ncreate network shop_new\nkeep secret shop_key\nkeep service shop_web\nleave "+
		"service shop_old\n", got); diff != "" {
		t.Error(diff)
	}
	if again, _ := plan(same); again != id {
		t.Errorf("the same plan has the ids %s and %s", id, again)
	}

	placed := fixture.ShopService("shop_db", "db:1", 1)
	placed.Task.Placement = &api.Placement{Constraints: []string{"node.labels.disk==ssd"}}
	placed.Task.Networks[0].Target = "shop_new"
	other, got := plan(&skepv1.PlanStackRequest{
		Prune: true, Networks: network,
		Services: fixture.Encoded(t, fixture.ShopService("shop_web", "web:2", 3), placed, fixture.ShopService("shop_taken", "x", 1)),
	})
	if diff := cmp.Diff(`keep network shop_default
create network shop_new
remove service shop_old
update service shop_web; image web:1>web:2; replicas 2>3; ~2 +1 -0
create service shop_db; ~0 +1 -0; w1: scheduling constraints not satisfied on 1 node
refuse service shop_taken; service shop_taken already exists and does not belong to the stack shop: choose another name, or declare it as external in the file
`, got); diff != "" {
		t.Error(diff)
	}
	if other == id {
		t.Error("another plan has the same id")
	}

	key.Data = []byte("another")
	attachable := &api.NetworkSpec{Annotations: fixture.OfShop("shop_default"), Attachable: true}
	_, got = plan(&skepv1.PlanStackRequest{
		Networks: fixture.Encoded(t, attachable), Secrets: fixture.Encoded(t, key),
		Services: fixture.Encoded(t, fixture.ShopService("shop_web", "web:2", 3)),
	})
	for _, want := range []string{
		"keep network shop_default; the network stays as it is",
		"update secret shop_key; content version 1>version 2",
		"update service shop_web; image web:1>web:2",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("no %q in\n%s", want, got)
		}
	}

	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		s := model.Clone(tx.Snapshot().Service("s1"))
		s.GetSpec().GetReplicated().Replicas = 5
		return tx.Update(s)
	}); err != nil {
		t.Fatal(err)
	}
	if later, _ := plan(same); later == id {
		t.Error("the plan has the same id although a service has changed")
	}
}

// TestPlanOfAllowedService: a plan said that no node would run a service which the swarm had allowed.
func TestPlanOfAllowedService(t *testing.T) {
	engine := &api.EngineDescription{
		Labels:  map[string]string{feature.LevelLabel: "23", containeropt.OptionsLabel: "1"},
		Plugins: []*api.PluginDescription{{Type: "Network", Name: model.SkepOverlay}},
	}
	state := fixture.NewState(t,
		&api.Cluster{Id: "c", Spec: &api.ClusterSpec{Annotations: &api.Annotations{Name: "default"}}},
		&api.Node{
			Id: "worker", Spec: &api.NodeSpec{}, Status: &api.NodeStatus{State: api.NodeStatus_READY},
			Description: &api.NodeDescription{Hostname: "w1", Engine: engine},
		},
	)
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		return tx.SetConsents(new(fixture.Zeros), []containeropt.Consent{containeropt.ConsentPrivileged})
	}); err != nil {
		t.Fatal(err)
	}
	spec := fixture.ShopService("shop_web", "web:1", 1)
	spec.Task.Networks = nil
	spec.Annotations.Labels[containeropt.OptionLabel("privileged")] = "true"
	plan, err := releases.NewPlans(ops.New(ops.Config{State: state, Membership: fixture.Members{}})).PlanStack(t.Context(),
		&skepv1.PlanStackRequest{Stack: "shop", Services: fixture.Encoded(t, spec)})
	if err != nil {
		t.Fatal(err)
	}
	if step := plan.GetSteps()[0]; step.GetAction() != specdiff.PlanCreate || len(step.GetRefusals()) > 0 {
		t.Errorf("%v", step)
	}
}

// TestPlanOfCompletedService: the plan says that a changed migration runs again, and that an unchanged one does not.
func TestPlanOfCompletedService(t *testing.T) {
	migration := func(image string) *api.ServiceSpec {
		spec := fixture.ShopService("shop_migrate", image, 1)
		spec.Task.Networks, spec.Task.Restart = nil, &api.RestartPolicy{Condition: api.RestartPolicy_NONE}
		return spec
	}
	state := fixture.NewState(t, fixture.Cluster(), &api.Service{Id: "migrate", Spec: migration("migrate:1")}, &api.Task{
		Id: "t1", ServiceId: "migrate", Slot: 1, Spec: migration("migrate:1").GetTask(),
		DesiredState: api.TaskState_SHUTDOWN, Status: &api.TaskStatus{State: api.TaskState_COMPLETE},
	})
	for image, want := range map[string]uint32{"migrate:1": 0, "migrate:2": 1} {
		req := &skepv1.PlanStackRequest{Stack: "shop", Services: fixture.Encoded(t, migration(image))}
		got, err := releases.NewPlans(ops.New(ops.Config{State: state, Membership: fixture.Members{}})).PlanStack(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		if step := got.GetSteps()[0]; step.GetAdded() != want || step.GetReplaced() != 0 {
			t.Errorf("%s: want %d tasks to start, got %v", image, want, step)
		}
	}
}

func TestPlanWarnsOfLostData(t *testing.T) {
	database := func(volume, stay string, replicas uint64) *api.ServiceSpec {
		spec := fixture.ShopService("shop_db", "db:1", replicas)
		spec.Task.Networks, spec.Annotations.Labels[volumespec.StayLabel] = nil, stay
		spec.GetTask().GetContainer().Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: volume, Target: "/data"}}
		return spec
	}
	state := fixture.NewState(t, fixture.Cluster(), &api.Service{Id: "db", Spec: database("data", "true", 1)})
	for want, spec := range map[string]*api.ServiceSpec{
		"":                               database("data", "true", 1),
		"loses the label skep.stay":      database("data", "false", 1),
		"no longer mounts volume data":   database("other", "true", 1),
		"several replicas with volume d": database("data", "true", 2),
	} {
		req := &skepv1.PlanStackRequest{Stack: "shop", Services: fixture.Encoded(t, spec)}
		got, err := releases.NewPlans(ops.New(ops.Config{State: state, Membership: fixture.Members{}})).PlanStack(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		step := got.GetSteps()[0]
		if text := strings.Join(step.GetWarnings(), "\n"); step.GetRefusal() != "" || !strings.Contains(text, want) ||
			(want == "") != (text == "") {
			t.Errorf("want %q, got %v", want, step)
		}
	}
}

// TestPlanOfGlobalConstraints: a global service stops at once on the nodes that its new constraints exclude.
func TestPlanOfGlobalConstraints(t *testing.T) {
	global := func(constraint string) *api.ServiceSpec {
		spec := fixture.ShopService("shop_agent", "agent:1", 0)
		spec.Mode = &api.ServiceSpec_Global{Global: new(api.GlobalService)}
		spec.Task.Networks, spec.Task.Placement = nil, &api.Placement{Constraints: []string{constraint}}
		return spec
	}
	spec := global("node.role==worker")
	objects := []model.Object{fixture.Cluster(), &api.Service{Id: "agent", Spec: spec}}
	for _, id := range []string{"n1", "n2"} {
		objects = append(objects, fixture.Node(id, api.NodeRole_WORKER, api.NodeStatus_READY), &api.Task{
			Id: "t" + id, ServiceId: "agent", NodeId: id, Spec: spec.GetTask(),
			DesiredState: api.TaskState_RUNNING, Status: &api.TaskStatus{State: api.TaskState_RUNNING},
		})
	}
	plans := releases.NewPlans(ops.New(ops.Config{State: fixture.NewState(t, objects...), Membership: fixture.Members{}}))
	for constraint, stopped := range map[string]uint32{"node.role!=manager": 0, "node.id==n1": 1, "node.role==wroker": 2} {
		got, err := plans.PlanStack(t.Context(), &skepv1.PlanStackRequest{Stack: "shop", Services: fixture.Encoded(t, global(constraint))})
		if err != nil {
			t.Fatal(err)
		}
		step := got.GetSteps()[0]
		warned := strings.Contains(strings.Join(step.GetWarnings(), "\n"), "all its tasks stop")
		if step.GetRemoved() != stopped || step.GetReplaced() != 0 || warned != (stopped == 2) {
			t.Errorf("%s: want %d tasks to stop, got %v", constraint, stopped, step)
		}
	}
}

func TestPlanWarnsOfMissingAuthServer(t *testing.T) {
	routed := func(name, label, value string) *api.ServiceSpec {
		spec := fixture.ShopService("shop_"+name, name+":1", 1)
		spec.Annotations.Labels[routes.Label], spec.Annotations.Labels[label] = name+".test=80", value
		return spec
	}
	web, login := routed("web", routes.AuthLabel, "login.test/check"), routed("login", routes.AuthServerLabel, "true")
	state := fixture.NewState(t, fixture.Cluster())
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		return routes.Settings().Put(tx, rand.Reader, &skepv1.HTTPSSettings{Enabled: true, HttpsPort: 443})
	}); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		services []*api.ServiceSpec
		warns    bool
	}{
		"without a server":           {[]*api.ServiceSpec{web}, true},
		"the server is created next": {[]*api.ServiceSpec{web, login}, false},
	} {
		plan, err := releases.NewPlans(ops.New(ops.Config{State: state, Membership: fixture.Members{}})).PlanStack(t.Context(),
			&skepv1.PlanStackRequest{
				Stack: "shop", Services: fixture.Encoded(t, c.services...),
				Networks: fixture.Encoded(t, &api.NetworkSpec{Annotations: fixture.OfShop("shop_default")}),
			})
		if err != nil {
			t.Fatal(err)
		}
		warns := strings.Contains(strings.Join(plan.GetSteps()[1].GetWarnings(), "\n"), "server at login.test/check is missing")
		isRefused := slices.ContainsFunc(plan.GetSteps(), func(s *skepv1.PlannedStep) bool { return s.GetRefusal() != "" })
		if warns != c.warns || isRefused {
			t.Errorf("%s: %v", name, plan)
		}
	}
}
