package teamadmin_test

import (
	"context"
	"crypto/rand"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/control/features/accounts"
	"github.com/skep-dev/skep/internal/control/features/teamadmin"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/platform/policyfile"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/oldslots"
)

// swarm is fixture.Teams, in which anna has become a member of the team shop.
type swarm struct {
	*teamadmin.Server
	t     *testing.T
	anna  context.Context //nolint:containedctx // her identity
	ops   *ops.Ops
	state *replica.Memory
}

const twoTeams = `
teams:
  - {name: shop, stacks: [shop, pay]}
  - {name: europe, stacks: [shop_eu]}
users:
  - {name: anna, role: operator, teams: [shop]}
  - {name: bert, role: operator, stacks: [blog]}
`

func newSwarm(t *testing.T, files ...string) swarm {
	t.Helper()
	anna, o, state := fixture.Teams(t)
	s := swarm{teamadmin.New(state, rand.Reader), t, anna, o, state}
	s.write(func(tx *store.Tx) error {
		n := model.Clone(tx.Snapshot().Node("n1"))
		n.Description.Engine = &api.EngineDescription{Labels: map[string]string{netspec.PoliciesLabel: "1"}}
		return tx.Update(n)
	})
	for _, text := range append([]string{twoTeams}, files...) {
		if _, err := s.apply(text, false); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

func (s swarm) write(fn func(*store.Tx) error) {
	s.t.Helper()
	if _, err := s.state.Update(s.t.Context(), fn); err != nil {
		s.t.Fatal(err)
	}
}

func (s swarm) apply(text string, dry bool) (*skepv1.PolicyPlan, error) {
	s.t.Helper()
	req, err := policyfile.Parse("policy.yaml", []byte(text))
	if err != nil {
		s.t.Fatal(err)
	}
	req.DryRun = dry
	return s.ApplyPolicy(s.t.Context(), req)
}

func (s swarm) export() string {
	s.t.Helper()
	var text strings.Builder
	resp, err := s.GetPolicy(s.t.Context(), nil)
	if err == nil {
		err = policyfile.Write(&text, resp.GetPolicy())
	}
	if err != nil {
		s.t.Fatal(err)
	}
	return text.String()
}

func (s swarm) create(ctx context.Context, name string, edits ...func(*api.ServiceSpec)) (*api.Service, error) {
	resp, err := s.ops.CreateService(ctx, &api.CreateServiceRequest{Spec: fixture.Spec(name, edits...)})
	return resp.GetService(), err
}

func (s swarm) update(name string, edit func(*api.ServiceSpec)) (*api.ServiceSpec, error) {
	old := model.Clone(s.state.View().Service(s.state.View().IDByName(model.Services, name)))
	edit(old.GetSpec())
	resp, err := s.ops.UpdateService(s.anna, &api.UpdateServiceRequest{ServiceId: old.GetId(), ServiceVersion: old.GetMeta().GetVersion(), Spec: old.GetSpec()})
	return resp.GetService().GetSpec(), err
}

func (s swarm) secret(ctx context.Context, spec *api.SecretSpec) error {
	_, err := s.ops.CreateSecret(ctx, &api.CreateSecretRequest{Spec: spec})
	return err
}

func replicas(n uint64) func(*api.ServiceSpec) {
	return func(s *api.ServiceSpec) {
		s.Mode = &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: n}}
	}
}

func volume(name string) func(*api.ServiceSpec) {
	return fixture.WithContainer(func(c *api.ContainerSpec) {
		c.Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: name, Target: "/d"}}
	})
}

// want checks that err contains a text, or is nil for "".
func want(t *testing.T, err error, text string) {
	t.Helper()
	if (err == nil) != (text == "") || !strings.Contains(status.Convert(err).Message(), text) {
		t.Errorf("got %v, want %q", err, text)
	}
}

func second[T any](_ T, err error) error { return err }

func TestBudgetCoversAllStacksOfATeam(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, strings.Replace(twoTeams, "[shop, pay]", "[shop, pay], budget: {tasks: 6, volumes: 3, networks: 1, secrets: 2}", 1))
	want(t, second(s.update("shop_web", replicas(1))), "")
	want(t, second(s.create(s.anna, "pay_a", replicas(2), volume("pay_data"))), "")
	want(t, second(s.create(s.anna, "shop_b", replicas(4))), "the limit of team shop refuses it: its services would use 7 tasks, and 6 are allowed")
	want(t, second(s.create(t.Context(), "shop_eu_b", replicas(9))), "") // another team's
	want(t, second(s.create(s.anna, "pay_b", replicas(0), volume("pay_data"))), "")
	want(t, second(s.create(s.anna, "pay_c", replicas(3), volume("pay_{{.Task.Slot}}"))), "would use 4 volumes, and 3 are allowed")
	want(t, second(s.ops.CreateNetwork(s.anna, &api.CreateNetworkRequest{Spec: fixture.Overlay("", "pay_net").GetSpec()})),
		"network pay_net: the limit of team shop refuses it: its stacks would have 2 networks")
	want(t, s.secret(s.anna, &api.SecretSpec{Annotations: &api.Annotations{Name: "pay_1"}, Data: []byte("x")}), "")
	want(t, s.secret(s.anna, &api.SecretSpec{Annotations: &api.Annotations{Name: "pay_2"}, Data: []byte("x")}), "(skep team set shop --secrets 3)")

	// Below a lowered budget, services can shrink but not grow.
	want(t, second(s.apply(strings.Replace(twoTeams, "[shop, pay]", "[shop, pay], budget: {tasks: 1, memory: 1g}", 1), false)), "")
	want(t, second(s.update("pay_a", replicas(3))), "its tasks have no memory limit")
	want(t, second(s.update("pay_a", replicas(1))), "")
}

func TestTaskLimits(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, strings.Replace(twoTeams, "[shop, pay]", "[shop, pay], budget: {memory: 1g}, task-limits: {memory: 256m, pids: 50}", 1))
	made, err := s.create(s.anna, "pay_a", replicas(1))
	if task := made.GetSpec().GetTask(); err != nil || task.GetResources().GetLimits().GetMemoryBytes() != 256<<20 || task.GetContainer().GetPidsLimit() != 50 {
		t.Fatalf("created %v, %v", task, err)
	}
	again, err := s.update("pay_a", func(spec *api.ServiceSpec) { spec.Task = fixture.Spec("pay_a").GetTask() })
	if err != nil || !proto.Equal(again, made.GetSpec()) {
		t.Errorf("deploying the same file again gives %v, %v", again, err)
	}
	want(t, second(s.update("pay_a", replicas(5))), "would use 1.25GiB of memory")
	if scaled, err := s.update("shop_web", replicas(0)); err != nil || scaled.GetTask().GetResources() != nil {
		t.Errorf("scaling an older service changed its tasks: %v, %v", scaled, err)
	}
}

func TestRulesOfATeamApplyOnlyToIt(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, `
admission:
  - {rule: max-replicas, values: [5], except: [shop]}
  - {rule: max-replicas, values: [8], team: shop}
defaults: [{options: [read-only], team: shop}]
egress: [{rule: none, team: shop}]
closed-networks: [{team: shop}]
`)
	want(t, second(s.create(s.anna, "shop_a", replicas(8))), "")
	want(t, second(s.create(s.anna, "shop_b", replicas(9))), "rule max-replicas of team shop refuses 9 replicas")
	want(t, second(s.create(s.anna, "pay_a", replicas(6))), "rule max-replicas refuses 6 replicas")
	want(t, second(s.create(t.Context(), "shop_eu_a", replicas(6))), "rule max-replicas refuses 6 replicas") // not exempt with shop
	want(t, second(s.create(s.anna, "pay_b", fixture.WithLabel(containeropt.NoDefaultLabel, "all"))), "default read-only refuses")
	for name, ours := range map[string]bool{"shop_x": true, "Pay_x": true, "shop_eu_x": false, "blog_x": false} {
		made, err := s.ops.CreateNetwork(t.Context(), &api.CreateNetworkRequest{Spec: fixture.Overlay("", name).GetSpec()})
		view, spec := s.state.View(), fixture.Spec(name)
		readOnly := teams.Of(view).Defaults(view.Defaults(), name).For(spec.GetAnnotations(), spec.GetTask()).ReadOnly
		if limited := netpolicy.RulesIn(view).Of(name).Limited; err != nil || netspec.Closed(made.GetNetwork()) != ours || readOnly != ours || limited != ours {
			t.Errorf("%s: closed %t, read-only %t, egress limited %t, %v", name, netspec.Closed(made.GetNetwork()), readOnly, limited, err)
		}
	}
	if view := s.state.View(); !netspec.Closed(view.Network("w1")) || netspec.Closed(view.Network("w2")) {
		t.Error("the rule must close the existing network of shop, and no other")
	}
}

func TestEveryRuleCanWarn(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, strings.Replace(twoTeams, "[shop, pay]", "[shop, pay], budget: {tasks: 1, warn: true}", 1)+`
admission: [{rule: max-replicas, values: [1], team: shop, warn: true}]
limits: [{stack: pay, tasks: 1, warn: true}]
defaults: [{options: [read-only], team: shop, warn: true}]
egress: [{rule: none, team: shop, warn: true}]
closed-networks: [{team: shop, warn: true}]
trust: [{images: "*", team: shop, warn: true, keys: [{name: ci.pub, pem: "`+strings.ReplaceAll(publicKey, "\n", `\n`)+`"}]}]
`)
	made, err := s.create(s.anna, "pay_a", replicas(2), func(s *api.ServiceSpec) { s.Task.Networks = []*api.NetworkAttachmentConfig{{Target: "w1"}} })
	want(t, err, "")
	view := s.state.View()
	got := strings.Join(warning.Texts(admission.Warnings(view, nil, made.GetSpec())), "\n")
	for _, text := range []string{
		"rule max-replicas of team shop warns", "limit of stack pay warns", "limit of team shop warns", "lack read-only", `egress rule "none"`,
		"network shop_default is open", "rule * of team shop warns of image",
	} {
		if !strings.Contains(got, text) {
			t.Errorf("no warning has %q:\n%s", text, got)
		}
	}
	if netpolicy.RulesIn(view).Of("pay_a").Limited || netspec.Closed(view.Network("w1")) || len(teams.Of(view).Defaults(view.Defaults(), "pay_a")) > 0 {
		t.Error("a rule that warns is enforced")
	}
	if other := admission.Warnings(view, nil, fixture.Spec("blog_a", replicas(2))); len(other) > 0 {
		t.Errorf("another team is warned: %q", other)
	}
}

const publicKey = `-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEFNuXkFSTLgBLnd3imH2wbe+IDUlp
a5UkBROJI/iF9jqb1vxGKJFx44CW8Cha++k+L52iBEIyt1xXvcWgB6yJWw==
-----END PUBLIC KEY-----
`

func TestSignatureRuleOfATeam(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, `trust: [{images: "docker.io/library/*", unsigned: true}, {images: "*", team: shop, keys: [{name: ci.pub, pem: "`+
		strings.ReplaceAll(publicKey, "\n", `\n`)+`"}]}]`)
	want(t, second(s.create(s.anna, "pay_a")), "rule * of team shop refuses image")
	want(t, second(s.create(t.Context(), "shop_eu_a")), "")
}

func TestDataOfRemovedServiceStaysWithItsTeam(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, twoTeams+"  - {name: carl, role: operator, stacks: [shop_us]}")
	want(t, second(s.state.Update(t.Context(), func(tx *store.Tx) error {
		return oldslots.Put(tx, &skepv1.SlotVolumes{Service: "shop_us_db", Slot: 1, Stay: true})
	})), "")
	want(t, second(s.apply(twoTeams, false)), "the data of the removed replica shop_us_db.1 of stack shop_us would pass to the users of stack shop")
}

// TestOwnershipDoesNotDependOnUsers removes users and teams, and checks that shop never gets the secret of shop_eu.
func TestOwnershipDoesNotDependOnUsers(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, twoTeams+"  - {name: carl, role: operator, stacks: [shop_us]}\n  - {name: dora, role: viewer, teams: [europe]}")
	people := accounts.New(s.state, rand.Reader)
	for _, name := range []string{"shop_eu_pw", "shop_us_pw"} {
		want(t, s.secret(t.Context(), &api.SecretSpec{Annotations: &api.Annotations{Name: name}, Data: []byte("x")}), "")
	}
	remove := &skepv1.ChangeTeamRequest{Change: skepv1.ChangeTeamRequest_REMOVE, Team: &skepv1.Team{Name: "europe"}}
	want(t, second(s.ChangeTeam(t.Context(), remove)), "team europe still has the members dora")
	want(t, second(s.apply(twoTeams, false)), "secret shop_us_pw of stack shop_us would pass to the users of stack shop")
	want(t, second(people.RemoveUser(t.Context(), &skepv1.RemoveUserRequest{Name: "dora"})), "")
	want(t, second(s.ChangeTeam(t.Context(), remove)), "secret shop_eu_pw of stack shop_eu would pass to the users of stack shop")
	if resp, err := people.RemoveUser(t.Context(), &skepv1.RemoveUserRequest{Name: "carl"}); err != nil || !slices.Equal(resp.GetKept(), []string{"shop_us"}) {
		t.Errorf("removing the last user of shop_us: %v, %v", resp, err)
	}
	if list, err := s.ops.ListSecrets(s.anna, new(api.ListSecretsRequest)); err != nil || len(list.GetSecrets()) != 1 {
		t.Errorf("anna sees %v, %v", list, err)
	}
	want(t, second(s.create(s.anna, "pay_x_web")), "")
	want(t, second(people.ChangeUser(t.Context(), &skepv1.ChangeUserRequest{Name: "bert", SetStacks: true, Stacks: []string{"pay_x"}})),
		"service pay_x_web belongs to team shop, and would be taken from it")
}

func TestStackLabelAndSecretDrivers(t *testing.T) {
	t.Parallel()
	s := newSwarm(t)
	want(t, second(s.create(s.anna, "shop_a", fixture.WithLabel(stackname.Label, "blog"))), "names stack blog, which is not in the scope")
	want(t, second(s.create(s.anna, "shop_a", fixture.WithLabel(stackname.Label, "shop_eu"))), "names stack shop_eu, which is not in the scope")
	want(t, second(s.create(s.anna, "shop_test_a", fixture.WithLabel(stackname.Label, "shop_test"))), "")
	want(t, second(s.create(s.anna, "shop_b", fixture.WithContainer(func(c *api.ContainerSpec) {
		c.Labels = map[string]string{stackname.Label: "blog"}
	}))), "names stack blog")
	provided := func(path string) *api.SecretSpec {
		return &api.SecretSpec{Annotations: &api.Annotations{Name: "shop_v", Labels: map[string]string{"path": path}}, Driver: &api.Driver{Name: "vault"}}
	}
	check := func(path string) error {
		return s.ops.State().Update(s.anna, func(tx *store.Tx) error { return tx.Create(&api.Secret{Id: "v", Spec: provided(path)}) })
	}
	want(t, check("shop/db"), "user anna may not use the secret driver vault")
	want(t, second(s.apply(strings.Replace(twoTeams, "[shop, pay]", "[shop, pay], secret-drivers: [vault]", 1)+
		"admission: [{rule: restricted-labels, team: shop, values: [path=shop/*]}]", false)), "")
	want(t, check("blog/db"), "secret shop_v: rule restricted-labels of team shop refuses the label path=blog/db")
	want(t, check("shop/../blog/db"), "refuses the label")
	want(t, check("shop/db"), "")
}

func TestApplyIsOneTransaction(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, "admission: [{rule: no-root}]\nallow: [devices]\ndefaults: [{options: [read-only]}]")
	s.write(func(tx *store.Tx) error {
		valid := &skepv1.UserCertificate{Digest: "d", Ends: timestamppb.New(time.Now().Add(time.Hour))}
		return users.Put(tx, rand.Reader, &skepv1.User{Name: "root", Role: "admin", Certificates: []*skepv1.UserCertificate{valid}})
	})
	before := s.export()
	for text, refusal := range map[string]string{
		"defaults: []\n" + twoTeams:                                  "no admin who can sign in: keep root",
		"defaults: []\n" + twoTeams + "  - {name: new, role: admin}": "no admin who can sign in",
		"defaults: []\nteams: []":                                    "user anna refers to team shop",
		"defaults: []\negress: [{rule: none, team: shpo}]":           "refers to team shpo",
		"admission: [{rule: no-root, except: ['team:x']}]":           "refers to team x",
		"allow: [devices]\nadmission: [{rule: no-devices}]":          "devices is allowed, but rule no-devices denies it",
		"teams: [{name: shop, stacks: [a]}, {name: b, stacks: [A]}]": "stack a is in both team b and team shop",
	} {
		want(t, second(s.apply(text, false)), refusal)
	}
	plan, err := s.apply("admission: [{rule: no-low-ports, values: [81]}]", true)
	if got := protojson.Format(plan); err != nil || len(plan.GetChanges()) != 2 || len(plan.GetViolations()) != 2 ||
		plan.GetViolations()[0].GetNew() || plan.GetViolations()[1].GetService() != "shop_web" || !plan.GetViolations()[1].GetNew() {
		t.Errorf("plan: %s, %v", got, err)
	}
	if after := s.export(); after != before {
		t.Errorf("refused files and a plan changed the policy:\n%s", after)
	}
	index := s.state.View().Index()
	if plan, err := s.apply(before, false); err != nil || len(plan.GetChanges()) > 0 || s.state.View().Index() != index {
		t.Errorf("applying the export wrote something: %v, %v", plan, err)
	}
	want(t, second(s.apply("admission: []", false)), "")
	if got := s.export(); got != strings.Replace(before, "admission:\n  - rule: no-root\n", "admission: []\n", 1) {
		t.Errorf("a file with one section changed others:\n%s", got)
	}
	if u := users.Find(s.state.View(), "anna"); len(u.GetCertificates()) != 1 {
		t.Errorf("anna lost her certificate: %v", u)
	}
}

func TestExportAppliesToANewSwarm(t *testing.T) {
	t.Parallel()
	example, err := os.ReadFile("../../../platform/policyfile/testdata/policy.yaml")
	if err != nil {
		t.Fatal(err)
	}
	first := newSwarm(t, string(example))
	first.write(func(tx *store.Tx) error { return swarmpolicy.SetClosed(tx, tx.Snapshot().Network("w3"), true) })
	exported := first.export()
	if without := strings.Replace(exported, "  - network: proxy\n", "", 1); without == exported || without != string(example) {
		t.Errorf("the export is not the example with the network that was closed by hand:\n%s", exported)
	}
	node := first.state.View().Node("n1")
	empty := swarm{t: t, state: fixture.NewState(t, fixture.Cluster(), &api.Node{Id: "n", Spec: node.GetSpec(), Status: node.GetStatus(), Description: node.GetDescription()})}
	empty.Server = teamadmin.New(empty.state, rand.Reader)
	want(t, second(empty.apply(exported, false)), "")
	if again := empty.export(); again != exported {
		t.Errorf("the new swarm exports:\n%s", again)
	}
}

func TestListTeamsShowsNothingOfOthers(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, `
admission: [{rule: no-low-ports, except: [blog, pay]}, {rule: no-root, stacks: [blog]}, {rule: no-root, team: europe},
  {rule: no-bind-mounts, team: shop}]
egress: [{rule: none, stack: blog}, {rule: private}]
limits: [{stack: blog, tasks: 0}]
closed-networks: [{network: blog_default}]
`)
	list, err := s.ListTeams(s.anna, new(skepv1.ListTeamsRequest))
	got := protojson.Format(list)
	if err != nil || len(list.GetTeams()) != 1 || strings.Contains(got, "blog") || strings.Contains(got, "europe") || strings.Contains(got, "no-root") {
		t.Errorf("anna sees %s, %v", got, err)
	}
	for _, text := range []string{"except pay", "no-bind-mounts for team shop", "private", "no-privileged", "the published port 80", "anna"} {
		if !strings.Contains(got, text) {
			t.Errorf("%q is missing from %s", text, got)
		}
	}
	fixture.WantStatus(t, second(s.ListTeams(s.anna, &skepv1.ListTeamsRequest{Name: "europe"})), codes.NotFound, "there is no team europe…")
}

// TestANewTeamGetsNoVolumeThatOthersMount has anna mount volumes whose names a later team would own.
func TestANewTeamGetsNoVolumeThatOthersMount(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"pay_us_data", `pay_{{index .Service.Labels "v"}}`} {
		s := newSwarm(t)
		spy, err := s.create(s.anna, "pay_spy", volume(name))
		want(t, err, "")
		add := &skepv1.ChangeTeamRequest{Change: skepv1.ChangeTeamRequest_ADD, Team: &skepv1.Team{Name: "us", Stacks: []string{"pay_us"}}}
		want(t, second(s.ChangeTeam(t.Context(), add)), "service pay_spy uses volume "+name+", which would belong to another team")
		want(t, second(s.ops.RemoveService(s.anna, &api.RemoveServiceRequest{ServiceId: spy.GetId()})), "")
		want(t, second(s.ChangeTeam(t.Context(), add)), "")
		want(t, second(s.create(s.anna, "pay_spy", volume(name))), "refuses the name")

		want(t, second(s.create(t.Context(), "pay_shared", volume(name))), "")
		if list, err := s.ListTeams(s.anna, new(skepv1.ListTeamsRequest)); !strings.Contains(protojson.Format(list), "it uses volume pay_") {
			t.Errorf("what an admin shared is not shown: %v, %v", list, err)
		}
	}
}

// TestANewTeamGetsNoVolumeOfAnEarlierRevision has a volume that a service no longer mounts, but a task or a rollback may.
func TestANewTeamGetsNoVolumeOfAnEarlierRevision(t *testing.T) {
	t.Parallel()
	spec := fixture.Service("s", "pay_job", volume("pay_us_data")).GetSpec()
	updating := fixture.Service("s", "pay_job")
	updating.PreviousSpec, updating.UpdateStatus = spec, &api.UpdateStatus{State: api.UpdateStatus_UPDATING}
	for text, o := range map[string]model.Object{
		"could use volume pay_us_data": updating,
		"still uses volume pay_us_data": &api.Task{
			Id: "run", Slot: 1, ServiceAnnotations: spec.GetAnnotations(), Spec: spec.GetTask(), Status: &api.TaskStatus{State: api.TaskState_RUNNING},
		},
	} {
		s := newSwarm(t)
		want(t, second(s.state.Update(t.Context(), func(tx *store.Tx) error { return tx.Create(o) })), "")
		add := &skepv1.ChangeTeamRequest{Change: skepv1.ChangeTeamRequest_ADD, Team: &skepv1.Team{Name: "us", Stacks: []string{"pay_us"}}}
		want(t, second(s.ChangeTeam(t.Context(), add)), text)
		want(t, second(s.state.Update(t.Context(), func(tx *store.Tx) error { return tx.Remove(model.TableOf(o), o.GetId()) })), "")
		want(t, second(s.ChangeTeam(t.Context(), add)), "")
	}
}

func TestPlanNamesWhatIsEasyToMiss(t *testing.T) {
	t.Parallel()
	s := newSwarm(t)
	plan, err := s.apply(strings.NewReplacer(", teams: [shop]", "", "[shop, pay]", "[shop, pay], nodes: [node.labels.x==y]").Replace(twoTeams), true)
	for _, text := range []string{"the whole swarm", "no node matches node.labels.x==y"} {
		if got := protojson.Format(plan); err != nil || !strings.Contains(got, text) {
			t.Errorf("%q is missing from %s, %v", text, got, err)
		}
	}
}

func TestAdminsCannotLockThemselvesOut(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, strings.Replace(twoTeams, "operator, teams: [shop]", "admin", 1))
	people := accounts.New(s.state, rand.Reader)
	want(t, second(people.RemoveUser(s.anna, &skepv1.RemoveUserRequest{Name: "Anna"})), "you cannot remove yourself")
	want(t, second(people.ChangeUser(s.anna, &skepv1.ChangeUserRequest{Name: "anna", Role: "viewer"})), "you cannot demote yourself")
	want(t, second(people.RenewUser(s.anna, &skepv1.RenewUserRequest{Name: "anna", Revoke: true})), "you cannot revoke yourself")
	want(t, second(people.RemoveUser(s.anna, &skepv1.RemoveUserRequest{Name: "bert"})), "")
}

// TestSplittingATeam moves a stack whose service uses a secret of the stack that stays.
func TestSplittingATeam(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, "egress: [{rule: none, team: shop}]")
	want(t, second(s.create(s.anna, "pay_a", fixture.WithContainer(func(c *api.ContainerSpec) {
		c.Secrets = []*api.SecretReference{{SecretId: "x1", SecretName: "shop_key", Target: &api.SecretReference_File{File: &api.FileTarget{Name: "k"}}}}
	}))), "")
	const refusal = "service pay_a uses secret shop_key, which would belong to another team"
	split := strings.NewReplacer("[shop, pay]", "[shop]", "[shop_eu]", "[shop_eu, pay]").Replace(twoTeams)
	want(t, second(s.apply(split, false)), refusal)
	plan, err := s.apply(strings.Replace(twoTeams, "[shop, pay]", "[shop]", 1), false)
	for _, text := range []string{"team shop no longer apply to pay_a", "may connect to more than before: pay_a"} {
		if got := strings.Join(plan.GetNotes(), "\n"); err != nil || !strings.Contains(got, text) {
			t.Errorf("%q is missing from %s, %v", text, got, err)
		}
	}
	want(t, second(s.apply(split, false)), refusal)
}

func TestSettingsOfRemovedStackStayWithItsTeam(t *testing.T) {
	t.Parallel()
	for what, put := range map[string]func(*store.Tx) error{
		"variable set": func(tx *store.Tx) error {
			return variables.Records().Put(tx, rand.Reader, "shop_eu", &skepv1.StackVariables{Stack: "shop_eu"})
		},
		"git connection": func(tx *store.Tx) error {
			return gitsource.Records().Put(tx, rand.Reader, "shop_eu", new(skepv1.GitRecord))
		},
	} {
		s := newSwarm(t)
		s.write(put)
		remove := &skepv1.ChangeTeamRequest{Change: skepv1.ChangeTeamRequest_REMOVE, Team: &skepv1.Team{Name: "europe"}}
		want(t, second(s.ChangeTeam(t.Context(), remove)), what+" shop_eu of stack shop_eu would pass to the users of stack shop")
	}
}
