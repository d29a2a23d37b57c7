package admission_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/control/features/teamadmin"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/platform/policyfile"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// edits returns changes to a spec. Some are harmless, and the others are refused alone or in some combination.
func edits() map[string]func(*api.ServiceSpec) {
	container := func(edit func(*api.ContainerSpec)) func(*api.ServiceSpec) {
		return func(s *api.ServiceSpec) { edit(cmp.Or(s.GetTask().GetContainer(), new(api.ContainerSpec))) }
	}
	mount := func(m *api.Mount) func(*api.ServiceSpec) {
		return container(func(c *api.ContainerSpec) { c.Mounts = []*api.Mount{m} })
	}
	network := func(id string) func(*api.ServiceSpec) {
		return func(s *api.ServiceSpec) {
			s.Task = cmp.Or(s.GetTask(), new(api.TaskSpec))
			s.Task.Networks = []*api.NetworkAttachmentConfig{{Target: id, Aliases: []string{"db"}}}
		}
	}
	logTo := func(driver, key, value string) func(*api.ServiceSpec) {
		return func(s *api.ServiceSpec) {
			s.Task = cmp.Or(s.GetTask(), new(api.TaskSpec))
			s.Task.LogDriver = &api.Driver{Name: driver, Options: map[string]string{key: value}}
		}
	}
	return map[string]func(*api.ServiceSpec){
		"own volume":      mount(&api.Mount{Type: api.Mount_VOLUME, Source: "shop_data", Target: "/d"}),
		"foreign volume":  mount(&api.Mount{Type: api.Mount_VOLUME, Source: "blog_data", Target: "/d"}),
		"named tmpfs":     mount(&api.Mount{Type: api.Mount_TMPFS, Source: "blog_data", Target: "/d"}),
		"bind mount":      mount(&api.Mount{Type: api.Mount_BIND, Source: "/", Target: "/d"}),
		"hostname":        container(func(c *api.ContainerSpec) { c.Hostname = "db" }),
		"own network":     network("w1"),
		"other network":   network("w2"),
		"shared network":  network("w3"),
		"read-only":       container(func(c *api.ContainerSpec) { c.ReadOnly = true }),
		"writable":        container(func(c *api.ContainerSpec) { c.ReadOnly = false }),
		"opt out":         fixture.WithLabel(containeropt.NoDefaultLabel, "all"),
		"log size":        logTo("json-file", "max-size", "1m"),
		"log address":     logTo("syslog", "syslog-address", "unix:///run/test.sock"),
		"OOM score":       container(func(c *api.ContainerSpec) { c.OomScoreAdj = -1000 }),
		"volume template": mount(&api.Mount{Type: api.Mount_VOLUME, Source: `shop_{{index .Service.Labels "volume"}}`, Target: "/d"}),
		"template value":  fixture.WithLabel("volume", "eu_data"),
		"foreign secret": container(func(c *api.ContainerSpec) {
			c.Secrets = []*api.SecretReference{{SecretId: "x2", SecretName: "shop_key", Target: &api.SecretReference_File{File: &api.FileTarget{Name: "k"}}}}
		}),
		"own flags":      fixture.WithLabel("skep.security-opt", "no-new-privileges"),
		"own API socket": fixture.WithLabel("skep.api", "operator"),
		"CPU quota":      fixture.WithLabel("skep.cpu-quota", "1000"),
		"route":          fixture.WithLabel("traefik.enable", "true"),
		"image ID":       container(func(c *api.ContainerSpec) { c.Image = "sha256:abcdef" }),
	}
}

// strictPolicy has a setting of every kind for the team shop.
const strictPolicy = `
teams:
  - {name: shop, stacks: [shop], budget: {tasks: 20, memory: 4g, ports: 3, volumes: 4}, task-limits: {memory: 64m}}
  - {name: europe, stacks: [shop_eu]}
users:
  - {name: anna, role: operator, teams: [shop]}
  - {name: bert, role: operator, stacks: [blog]}
admission:
  - {rule: no-floating-tags}
  - {rule: no-low-ports}
  - {rule: no-root, team: shop}
  - {rule: max-replicas, team: shop, values: [5]}
  - {rule: restricted-labels, team: shop, values: [traefik.**, traefik.enable=false]}
defaults:
  - {options: [read-only]}
  - {options: [no-new-privileges, cap-drop=ALL, userns], team: shop}
`

// TestNothingIsAllowedInSteps has a team's operator create, update, roll back, remove and deploy services at random, with
// edits of every field of the spec. Every spec that is stored must also be accepted, unchanged, by a single create.
func TestNothingIsAllowedInSteps(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	ctx, o, state := fixture.Teams(t)
	policy, err := policyfile.Parse("policy", []byte(strictPolicy))
	if err == nil {
		_, err = teamadmin.New(state, rand.Reader).ApplyPolicy(t.Context(), policy)
	}
	if err == nil {
		_, err = o.RemoveService(ctx, &api.RemoveServiceRequest{ServiceId: "s1"}) // it predates the policy
	}
	if err != nil {
		t.Fatal(err)
	}
	empty, known, fields := state.View(), edits(), specFields()
	edit := func(t *rapid.T, spec *api.ServiceSpec) {
		for range rapid.IntRange(1, 3).Draw(t, "edits") {
			spec.Annotations = cmp.Or(spec.GetAnnotations(), new(api.Annotations))
			if rapid.Bool().Draw(t, "known") {
				known[rapid.SampledFrom(slices.Sorted(maps.Keys(known))).Draw(t, "edit")](spec)
			} else { // rapid prefers the first elements, so the index is scattered
				editField(t, spec, fields[rapid.Uint32().Draw(t, "field")*2654435761%uint32(len(fields))])
			}
		}
	}
	stored := 0
	rapid.Check(t, func(t *rapid.T) {
		swarm := o.DryRun(empty)
		for range 100 {
			name := rapid.SampledFrom([]string{"shop_x", "shop_y"}).Draw(t, "service")
			before := swarm.State().Unscoped().View()
			_ = step(ctx, t, swarm, name, edit) // many are refused
			for service := range swarm.State().Unscoped().View().Services() {
				spec := service.GetSpec()
				if proto.Equal(before.Service(service.GetId()).GetSpec(), spec) {
					continue
				}
				stored++
				direct, err := o.DryRun(empty).CreateService(ctx, &api.CreateServiceRequest{Spec: spec})
				if err != nil || !proto.Equal(direct.GetService().GetSpec(), spec) {
					t.Fatalf("steps reached %v, but a create gives %v, %v", spec, direct.GetService().GetSpec(), err)
				}
			}
		}
	})
	if t.Logf("%d specs were stored, with edits of %d fields", stored, len(fields)); stored < 500 && !t.Failed() {
		t.Error("too few steps were accepted to show anything")
	}
}

// step makes one random request about the service with a name.
func step(ctx context.Context, t *rapid.T, swarm *ops.Ops, name string, edit func(*rapid.T, *api.ServiceSpec)) (err error) {
	view := swarm.State().Unscoped().View()
	old := view.Service(view.IDByName(model.Services, name))
	update := &api.UpdateServiceRequest{ServiceId: old.GetId(), ServiceVersion: old.GetMeta().GetVersion(), Spec: model.Clone(old.GetSpec())}
	fresh := fixture.ShopService(name, "busybox:1", 1)
	revision := rapid.Uint64Range(0, 8).Draw(t, "revision")
	switch kind := rapid.IntRange(0, 15).Draw(t, "request"); {
	case old == nil:
		edit(t, fresh)
		_, err = swarm.CreateService(ctx, &api.CreateServiceRequest{Spec: fresh})
	case kind == 15:
		_, err = swarm.RemoveService(ctx, &api.RemoveServiceRequest{ServiceId: old.GetId()})
	case kind == 14:
		_, err = releases.NewHistory(swarm).ReturnStackTo(ctx, &skepv1.ReturnStackToRequest{Stack: "shop", Number: revision})
	case kind == 13:
		_, err = releases.NewHistory(swarm).ReturnTo(ctx, &skepv1.ReturnToRequest{ServiceId: old.GetId(), Number: revision})
	case kind == 12: // a deployment replaces the whole spec
		edit(t, fresh)
		update.Spec = fresh
		_, err = swarm.UpdateService(ctx, update)
	case kind >= 10: // the request's own spec must not matter
		edit(t, update.GetSpec())
		update.Rollback = api.UpdateServiceRequest_PREVIOUS
		_, err = swarm.UpdateService(ctx, update)
	default:
		edit(t, update.GetSpec())
		_, err = swarm.UpdateService(ctx, update)
	}
	return err
}

// TestOperatorsKeepWhatAdminsSet checks that an operator can release a service with an admin's settings, but not widen
// them.
func TestOperatorsKeepWhatAdminsSet(t *testing.T) {
	t.Parallel()
	readOnly := fixture.WithContainer(func(c *api.ContainerSpec) {
		c.Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: "blog_data", Target: "/d", Readonly: true}}
	})
	byLabel := fixture.WithContainer(func(c *api.ContainerSpec) {
		c.Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: `{{index .Service.Labels "volume"}}`, Target: "/d"}}
	})
	all := edits()
	for name, c := range map[string]struct{ set, widen func(*api.ServiceSpec) }{
		"log address":      {all["log address"], func(s *api.ServiceSpec) { s.Task.LogDriver.Options["syslog-address"] = "tcp://127.0.0.1:1" }},
		"log key file":     {all["log address"], func(s *api.ServiceSpec) { s.Task.LogDriver.Options["syslog-tls-key"] = "/etc/key" }},
		"log size":         {all["log size"], func(s *api.ServiceSpec) { s.Task.LogDriver.Options["max-size"] = "-1" }},
		"OOM score":        {all["OOM score"], fixture.WithLabel("skep.oom-score-adj", "-500")},
		"read-only volume": {readOnly, all["foreign volume"]},
		"template":         {byLabel, fixture.WithLabel("volume", "blog_data")},
		"hostname":         {all["hostname"], all["shared network"]},
		"image ID":         {all["own volume"], all["image ID"]},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			operator, o, state := fixture.Teams(t)
			made, err := o.CreateService(t.Context(), &api.CreateServiceRequest{Spec: fixture.Spec("shop_x", c.set)})
			if err != nil {
				t.Fatal(err)
			}
			update := func(edit func(*api.ServiceSpec)) error {
				s := model.Clone(state.View().Service(made.GetService().GetId()))
				edit(s.GetSpec())
				_, err := o.UpdateService(operator, &api.UpdateServiceRequest{ServiceId: s.GetId(), ServiceVersion: s.GetMeta().GetVersion(), Spec: s.GetSpec()})
				return err
			}
			fixture.WantStatus(t, update(fixture.WithContainer(func(c *api.ContainerSpec) { c.Image = "busybox:2" })), codes.OK, "")
			if err := update(c.widen); status.Code(err) != codes.PermissionDenied {
				t.Errorf("got %v, want a denial", err)
			}
		})
	}
}

// TestNetworksOnTheLANNeedAnAdmin checks the networks that would connect a team's tasks to the networks of the nodes.
func TestNetworksOnTheLANNeedAnAdmin(t *testing.T) {
	t.Parallel()
	for by, spec := range map[string]*api.NetworkSpec{
		"the driver macvlan":             {DriverConfig: &api.Driver{Name: "macvlan", Options: map[string]string{"parent": "eth0"}}},
		"the driver ipvlan":              {DriverConfig: &api.Driver{Name: "ipvlan"}},
		"--config-from or --config-only": {DriverConfig: &api.Driver{Name: "bridge"}, ConfigFrom: &api.NetworkSpec_Network{Network: "lan"}},
	} {
		operator, o, _ := fixture.Teams(t)
		spec.Annotations = &api.Annotations{Name: "shop_lan"}
		create := func(ctx context.Context) error {
			_, err := o.CreateNetwork(ctx, &api.CreateNetworkRequest{Spec: spec})
			return err
		}
		fixture.WantStatus(t, create(operator), codes.PermissionDenied,
			"permission denied: anna has the role operator, but a network with "+by+" needs the role admin")
		fixture.WantStatus(t, create(t.Context()), codes.OK, "")
	}
}
