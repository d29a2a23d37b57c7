package admission_test

import (
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/hostpaths"
	"github.com/skep-dev/skep/internal/control/features/policies"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/control/preview"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func (s socketSwarm) changeGrants(req *skepv1.ChangeStackGrantsRequest) error {
	_, err := policies.NewConsents(s.state, rand.Reader).ChangeStackGrants(s.Context(), req)
	return err
}

func (s socketSwarm) grant(stack, kind, argument string) error {
	return s.changeGrants(&skepv1.ChangeStackGrantsRequest{Grants: grants.List{grants.New(stack, kind, argument)}})
}

func (s socketSwarm) revoke(stack, kind, argument string) error {
	return s.changeGrants(&skepv1.ChangeStackGrantsRequest{Grants: grants.List{grants.New(stack, kind, argument)}, Revoke: true})
}

// addOperator returns the calls of a new operator of some stacks.
func (s socketSwarm) addOperator(stacks ...string) context.Context {
	u := &skepv1.User{Name: "cleo", Role: "operator", Stacks: stacks, Certificates: []*skepv1.UserCertificate{{Digest: "cleo"}}}
	s.store(func(tx *store.Tx) error { return users.Put(tx, rand.Reader, u) })
	return fixture.As(s.Context(), "cleo")
}

// mounts adds mounts as a compose file writes their sources.
func mounts(sources ...string) func(*api.ServiceSpec) {
	return fixture.WithContainer(func(c *api.ContainerSpec) {
		for i, source := range sources {
			m := &api.Mount{Type: api.Mount_VOLUME, Target: "/m" + strings.Repeat("m", i)}
			m.Source, m.Readonly = strings.CutSuffix(source, ":ro")
			if source[0] == '/' {
				m.Type = api.Mount_BIND
			}
			c.Mounts = append(c.Mounts, m)
		}
	})
}

func attached(network string, aliases ...string) func(*api.ServiceSpec) {
	return func(spec *api.ServiceSpec) {
		spec.Task.Networks = append(spec.Task.Networks, &api.NetworkAttachmentConfig{Target: network, Aliases: aliases})
	}
}

func onlyCapabilities(names ...string) func(*api.ServiceSpec) {
	return fixture.WithContainer(func(c *api.ContainerSpec) { c.CapabilityDrop, c.CapabilityAdd = []string{"ALL"}, names })
}

func TestGrantedMounts(t *testing.T) {
	t.Parallel()
	options := func(o *api.Mount_BindOptions) func(*api.ServiceSpec) {
		return fixture.WithContainer(func(c *api.ContainerSpec) { c.Mounts[0].BindOptions = o })
	}
	const admin = "needs the role admin"
	for name, c := range map[string]struct {
		source string
		edit   func(*api.ServiceSpec)
		// want is the end of the refusal.
		want string
	}{
		"the grant":                  {source: "/srv/media:ro"},
		"a final slash":              {source: "/srv/data/"},
		"less than the grant":        {source: "/srv/data:ro"},
		"the time zone":              {source: "/etc/localtime:ro"},
		"the name of the time zone":  {source: "/etc/timezone:ro"},
		"a writable time zone":       {source: "/etc/localtime", want: "without :ro " + admin},
		"a created time zone":        {"/etc/timezone:ro", options(&api.Mount_BindOptions{Createmountpoint: true}), admin},
		"a missing :ro":              {source: "/srv/media", want: "`skep allow mount /srv/media --stack shop`"},
		"a subpath":                  {source: "/srv/media/a:ro", want: "`skep allow mount /srv/media/a:ro --stack shop`"},
		"below a writable grant":     {source: "/srv/data/a", want: "paths that are not nested"},
		"the parent":                 {source: "/srv:ro", want: "`skep allow mount /srv:ro --stack shop`"},
		"another case":               {source: "/srv/Data", want: "`skep allow mount /srv/Data --stack shop`"},
		"dots that leave it":         {source: "/srv/data/../../etc", want: admin},
		"dots that return to it":     {source: "/srv/data/link/..", want: admin},
		"a template":                 {source: "/srv/data{{.Service.Labels.x}}", want: admin},
		"another stack's grant":      {source: "/srv/blog", want: "`skep allow mount /srv/blog --stack shop`"},
		"the socket":                 {source: "/var/run/docker.sock:ro", want: admin},
		"propagation":                {"/srv/data", options(&api.Mount_BindOptions{Propagation: api.Mount_BindOptions_RSHARED}), admin},
		"writable submounts":         {"/srv/media:ro", options(&api.Mount_BindOptions{Readonlynonrecursive: true}), admin},
		"relabeling":                 {"/etc/localtime:ro", fixture.WithLabel(containeropt.RelabelLabel, "/m:Z"), admin},
		"more than a grant allows":   {"/srv/new", onlyCapabilities("SYS_ADMIN"), "SYS_ADMIN " + admin},
		"the granted volume":         {source: "uploads"},
		"another volume":             {source: "Uploads", want: "`skep allow volume Uploads --stack shop`"},
		"a template for a volume":    {source: "uploads{{.Task.Slot}}", want: "from --name"},
		"another tenant's volume":    {source: "blog_data", want: "from --name"},
		"a group of cluster volumes": {"group:uploads", fixture.WithContainer(func(c *api.ContainerSpec) { c.Mounts[0].Type = api.Mount_CLUSTER }), "from --name"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, anna, _ := newTeams(t)
			for _, g := range [][3]string{{"shop", "mount", "/srv/media:ro"}, {"shop", "mount", "/srv/data"}, {"blog", "mount", "/srv/blog"}, {"shop", "volume", "uploads"}} {
				s.want(s.grant(g[0], g[1], g[2]), "")
			}
			edits := []func(*api.ServiceSpec){mounts(c.source)}
			if c.edit != nil {
				edits = append(edits, c.edit)
			}
			if err := s.create(anna, "shop_app", edits...); (err == nil) != (c.want == "") || err != nil && !strings.HasSuffix(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}

func TestGrantsStayInTheirStack(t *testing.T) {
	t.Parallel()
	s, _, bert := newTeams(t)
	s.want(s.grant("shop", "mount", "/srv/data"), "")
	s.want(s.grant("shop", "network", "edge"), "")
	s.store(func(tx *store.Tx) error { return tx.Create(fixture.Overlay("edgeid", "edge")) })
	if got := teams.Of(s.state.View()).GrantsFor(users.ScopeIn(s.state.View(), []string{"shop_eu"}), "shop_eu_web"); len(got) > 0 {
		t.Errorf("the git job of shop_eu has %v", got)
	}
	both := s.addOperator("shop", "wiki")
	s.want(s.create(both, "wiki_a", mounts("/srv/data")), "--stack wiki")
	s.want(s.create(both, "wiki_a", attached("edgeid")), "--stack wiki")
	s.want(s.create(bert, "blog_a", attached("edgeid")), "not found")
	s.want(s.create(both, "shop_a", mounts("/srv/data"), attached("edgeid")), "")

	lookup := &skepv1.FindHostPathsRequest{Paths: []string{"/srv/data"}, Services: []string{"shop_a"}}
	_, err := hostpaths.New(s.state, nil).FindHostPaths(both, lookup)
	s.want(err, "")
	_, err = hostpaths.New(s.state, nil).FindHostPaths(bert, lookup)
	s.want(err, "needs the role admin")
	if list, err := policies.NewConsents(s.state, rand.Reader).ListConsents(bert, nil); err != nil || len(list.GetGrants()) > 0 {
		t.Errorf("another team sees %v, %v", list.GetGrants(), err)
	}
}

func TestGrantsAreCheckedAgainstTheSwarm(t *testing.T) {
	t.Parallel()
	s, anna, _ := newTeams(t)
	s.want(s.grant("shop", "mount", "/data/shop"), "")
	s.want(s.grant("blog", "mount", "/data/shop/public:ro"), "symbolic link")
	s.want(s.grant("blog", "mount", "/data"), "symbolic link")
	s.want(s.grant("shop", "volume", "blog_data"), "belongs to stack blog")
	s.want(s.grant("shop", "volume", "wiki_data"), "")
	if got := admissionrules.OpenInputs(s.state.View(), fixture.Spec("agent", mounts("/data/shop/bin", "wiki_data"))); len(got) != 2 {
		t.Errorf("an admin's service gets the warnings %q", got)
	}

	// A later tenant or node ends the effect of a grant, which blocks no other change.
	s.addOperator("wiki")
	n := fixture.SkepNode("n3", api.NodeRole_WORKER, "", "")
	n.Description.Engine.Labels[grants.DaemonPathsLabel] = "/data/shop/skep:/opt/skep"
	s.store(func(tx *store.Tx) error { return tx.Create(n) })
	s.want(s.create(anna, "shop_a", mounts("wiki_data")), "refuses the name")
	spec := fixture.Spec("shop_a", mounts("/data/shop"))
	refusals := preview.Refusals(s.state.View())(&api.Task{Spec: spec.GetTask(), ServiceAnnotations: spec.GetAnnotations()})
	if !slices.ContainsFunc(refusals, func(r *skepv1.Refusal) bool {
		return r.GetFilter() == "Grant" && slices.Equal(r.GetNodeIds(), []string{"n3"})
	}) {
		t.Errorf("the scheduler refuses %v", refusals)
	}
	s.want(s.grant("shop", "mount", "/opt:ro"), "belongs to the daemon")
	s.want(s.grant("shop", "mount", "/opt/shop"), "")
}

func TestRevokedGrant(t *testing.T) {
	t.Parallel()
	s, anna, _ := newTeams(t)
	s.want(s.grant("shop", "mount", "/srv/data"), "")
	s.want(s.update(anna, forward, mounts("/srv/data")), "")
	s.want(s.revoke("shop", "mount", "/srv/data/"), "")
	s.want(s.revoke("shop", "mount", "/srv/data"), "has no grant")
	s.want(s.update(anna, forward, mounts("/srv/data")), "")
	s.want(s.update(anna, forward, mounts("/srv/data"), image("busybox:2")), "skep allow mount /srv/data --stack shop")

	s.want(s.grant("shop", "mount", "/srv/data/uploads"), "while service shop_web can write to /srv/data")
	s.want(s.update(anna, forward), "have an admin deploy this change once")
	s.want(s.update(t.Context(), forward), "")
	s.setUpdateState(api.UpdateStatus_UPDATING)
	s.want(s.grant("shop", "mount", "/srv/data/uploads"), "while service shop_web can write to /srv/data") // after a rollback
	s.setUpdateState(api.UpdateStatus_COMPLETED)
	s.want(s.grant("shop", "mount", "/srv/data/uploads"), "")
}

// setUpdateState gives shop_web an update from a spec that mounts /srv/data.
func (s socketSwarm) setUpdateState(state api.UpdateStatus_UpdateState) {
	s.store(func(tx *store.Tx) error {
		service := model.Clone(tx.Snapshot().Service(tx.Snapshot().IDByName(model.Services, "shop_web")))
		service.UpdateStatus, service.PreviousSpec = &api.UpdateStatus{State: state}, model.Clone(service.GetSpec())
		mounts("/srv/data")(service.GetPreviousSpec())
		return tx.Update(service)
	})
}

// A task with the outer path could replace the inner one with a link to /, which the other service would then mount.
func TestWritableGrantAboveRevokedMount(t *testing.T) {
	t.Parallel()
	s, anna, _ := newTeams(t)
	s.want(s.grant("shop", "mount", "/srv/app/data"), "")
	s.want(s.update(anna, forward, mounts("/srv/app/data")), "")
	s.want(s.revoke("shop", "mount", "/srv/app/data"), "")
	const refusal = "while service shop_web mounts /srv/app/data"
	s.want(s.grant("shop", "mount", "/srv/app"), refusal)
	s.want(s.grant("shop", "mount", "/srv/app:ro"), "")
	s.want(s.grant("shop", "mount", "/srv/app"), refusal)
}

func TestDefaultCapabilities(t *testing.T) {
	t.Parallel()
	s, anna, _ := newTeams(t)
	drop := func(name string) {
		s.store(func(tx *store.Tx) error {
			return tx.SetDefaults(rand.Reader, containeropt.Defaults{"": {CapDrop: []string{name}}})
		})
	}
	const advice = "skep allow default-capabilities --stack shop"
	s.want(s.create(anna, "shop_a", onlyCapabilities("CAP_CHOWN", "net_raw")), "")
	drop("NET_RAW")
	s.want(s.create(anna, "shop_b", onlyCapabilities("CAP_CHOWN")), "")
	s.want(s.create(anna, "shop_c", onlyCapabilities("net_raw")), advice)
	drop("ALL")
	s.want(s.create(anna, "shop_c", onlyCapabilities("CHOWN"), fixture.WithLabel(containeropt.NoDefaultLabel, "cap-drop")), advice)
	s.want(s.grant("shop", "default-capabilities", ""), "")
	s.want(s.create(anna, "shop_c", onlyCapabilities("CHOWN")), "")
	s.want(s.create(anna, "shop_d", onlyCapabilities("CHOWN", "ALL")), "capabilities ALL needs the role admin")
}

func TestGrantedNetworks(t *testing.T) {
	t.Parallel()
	s, anna, _ := newTeams(t)
	create := func(name string) error {
		a := fixture.OfShop(name)
		a.Name = name
		_, err := s.ops.CreateNetwork(anna, &api.CreateNetworkRequest{Spec: &api.NetworkSpec{Annotations: a}})
		return err
	}
	s.want(create("backend"), "skep allow network backend --stack shop")
	for _, name := range []string{"backend", "blog_default", "blog_next"} {
		s.want(s.grant("shop", "network", name), "")
	}
	s.want(create("backend"), "")
	s.want(create("blog_next"), "refuses the name")
	_, err := s.ops.RemoveNetwork(anna, &api.RemoveNetworkRequest{Name: "backend"})
	s.want(err, "but not change it")

	s.want(s.update(anna, forward, attached(s.state.View().IDByName(model.Networks, "backend"), "db"), attached("w2", "db")), "")
	for _, a := range model.NetworksOf(s.state.View().Service("s1").GetSpec()) {
		if isOwn := a.GetTarget() != "w2"; slices.Contains(a.GetAliases(), "db") != isOwn {
			t.Errorf("got the aliases of %v", a)
		}
	}

	s.store(func(tx *store.Tx) error {
		p := store.PolicyRecord().Get(tx.Snapshot())
		p.Teams = []*skepv1.Team{{Name: "blog", Stacks: []string{"blog"}}}
		return tx.SetPolicy(rand.Reader, p)
	})
	s.want(s.revoke("shop", "network", "blog_default"), "") // while it is in use
}

// TestPlanListsAllMissingGrants adds what one plan lists, which must suffice for the next.
func TestPlanListsAllMissingGrants(t *testing.T) {
	t.Parallel()
	s, anna, _ := newTeams(t)
	s.store(func(tx *store.Tx) error { return tx.Create(fixture.Overlay("edgeid", "edge")) })
	service := func(name string, edits ...func(*api.ServiceSpec)) *api.ServiceSpec {
		return fixture.Spec(name, append(edits, fixture.WithLabel("com.docker.stack.namespace", "shop"))...)
	}
	plan := func(networks []*api.NetworkSpec, services ...*api.ServiceSpec) []*skepv1.PlannedStep {
		p, err := releases.NewPlans(s.ops).PlanStack(anna,
			&skepv1.PlanStackRequest{Stack: "shop", Networks: fixture.Encoded(t, networks...), Services: fixture.Encoded(t, services...)})
		s.want(err, "")
		return p.GetSteps()
	}
	for _, name := range []string{"edge", "Absent"} {
		if step := plan(nil, service("shop_a", attached(name)))[0]; !strings.Contains(step.GetRefusal(), name+" does not exist, or is not granted") {
			t.Errorf("got %v", step)
		}
	}

	nested := plan(nil, service("shop_a", mounts("/srv/app")), service("shop_b", mounts("/srv/app/static:ro")))
	if len(grants.Missing(nested)) != 1 || !strings.Contains(nested[1].GetRefusal(), "not nested") {
		t.Errorf("got %v", nested)
	}

	unchanged := service("shop_agent", mounts("/var/log:ro", "cursor"))
	_, err := s.ops.CreateService(t.Context(), &api.CreateServiceRequest{Spec: unchanged})
	s.want(err, "")
	networks := []*api.NetworkSpec{{Annotations: service("backend").GetAnnotations()}}
	services := []*api.ServiceSpec{
		service("shop_a", mounts("/srv/a:ro", "/srv/b", "/etc/localtime:ro", "uploads", "shop_data"), attached("edge"), attached("proxy")),
		service("shop_b", attached("backend"), attached("shop_default")), unchanged,
	}
	missing := grants.Missing(plan(networks, services...))
	var got []string
	for _, g := range missing {
		got = append(got, grants.Describe(g))
	}
	if !slices.Equal(got, []string{"mount /srv/a:ro", "mount /srv/b", "network edge", "volume uploads", "network backend"}) {
		t.Errorf("got %q", got)
	}
	s.want(s.changeGrants(&skepv1.ChangeStackGrantsRequest{Grants: missing}), "")
	for _, step := range plan(networks, services...) {
		if step.GetRefusal() != "" || len(step.GetMissingGrants()) > 0 {
			t.Errorf("with the grants: %v", step)
		}
	}
}

func TestGitJobMayLabelAnAdminsService(t *testing.T) {
	t.Parallel()
	s, anna, _ := newTeams(t)
	s.want(s.update(t.Context(), forward, mounts("/")), "")
	s.want(s.update(anna, forward, mounts("/"), fixture.WithLabel("skep.files", "copy")), "")
	s.want(s.update(anna, forward, mounts("/"), fixture.WithLabel("other", "copy")), "needs the role admin")
}
