package scope_test

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestListsKeepToTheScope(t *testing.T) {
	t.Parallel()
	ctx, o, _ := fixture.Teams(t)
	got := map[string][]string{}
	add := func(kind string, err error, names ...string) {
		if err != nil {
			t.Errorf("%s: %v", kind, err)
		}
		slices.Sort(names)
		got[kind] = names
	}
	services, err := o.ListServices(ctx, new(api.ListServicesRequest))
	add("services", err, namesOf(services.GetServices())...)
	secrets, err := o.ListSecrets(ctx, new(api.ListSecretsRequest))
	add("secrets", err, namesOf(secrets.GetSecrets())...)
	configs, err := o.ListConfigs(ctx, new(api.ListConfigsRequest))
	add("configs", err, namesOf(configs.GetConfigs())...)
	networks, err := o.ListNetworks(ctx, new(api.ListNetworksRequest))
	add("networks", err, namesOf(networks.GetNetworks())...)
	tasks, err := o.ListTasks(ctx, &api.ListTasksRequest{Filters: &api.ListTasksRequest_Filters{ServiceIds: []string{"s2"}}})
	add("tasks of others", err, idsOf(tasks.GetTasks())...)
	tasks, err = o.ListTasks(ctx, new(api.ListTasksRequest))
	add("tasks", err, idsOf(tasks.GetTasks())...)
	resources, err := o.ListResources(ctx, new(api.ListResourcesRequest))
	add("resources", err, namesOf(resources.GetResources())...)
	want := map[string][]string{
		"services": {"shop_web"}, "secrets": {"shop_key"}, "configs": nil, "networks": {"ingress", "proxy", "shop_default"},
		"tasks": {"t1"}, "tasks of others": nil, "resources": nil,
	}
	for kind, names := range want {
		if !slices.Equal(got[kind], names) {
			t.Errorf("%s: got %q, want %q", kind, got[kind], names)
		}
	}
}

func namesOf[T model.Object](list []T) (names []string) {
	for _, o := range list {
		names = append(names, model.NameOf(o))
	}
	return names
}

func idsOf[T model.Object](list []T) (ids []string) {
	for _, o := range list {
		ids = append(ids, o.GetId())
	}
	return ids
}

// TestNamesOutsideScopeRevealNothing compares the answers for objects of other stacks with those for missing ones.
func TestNamesOutsideScopeRevealNothing(t *testing.T) {
	t.Parallel()
	ctx, o, state := fixture.Teams(t)
	secret := func(id, name string) func(*api.ServiceSpec) {
		return fixture.WithContainer(func(c *api.ContainerSpec) {
			c.Secrets = []*api.SecretReference{{SecretId: id, SecretName: name, Target: &api.SecretReference_File{File: &api.FileTarget{Name: "k"}}}}
		})
	}
	config := func(id, name string) func(*api.ServiceSpec) {
		return fixture.WithContainer(func(c *api.ContainerSpec) {
			c.Configs = []*api.ConfigReference{{ConfigId: id, ConfigName: name, Target: &api.ConfigReference_File{File: &api.FileTarget{Name: "k"}}}}
		})
	}
	network := func(id string) func(*api.ServiceSpec) {
		return func(s *api.ServiceSpec) { s.Task.Networks = []*api.NetworkAttachmentConfig{{Target: id}} }
	}
	volume := func(source string) func(*api.ServiceSpec) {
		return fixture.WithContainer(func(c *api.ContainerSpec) {
			c.Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: source, Target: "/d"}}
		})
	}
	create := func(s *api.ServiceSpec) error {
		_, err := o.CreateService(ctx, &api.CreateServiceRequest{Spec: s})
		return err
	}
	const named = "the scope of user anna refuses the name: begin it with shop_, or have an admin add its stack to the scope…"
	for _, test := range []struct {
		name string
		err  error
		code codes.Code
		text string
	}{
		{"a service of others", get(o.GetService(ctx, &api.GetServiceRequest{ServiceId: "s2"})), codes.NotFound, "service s2 not found"},
		{"no service", get(o.GetService(ctx, &api.GetServiceRequest{ServiceId: "s9"})), codes.NotFound, "service s9 not found"},
		{"a task of others", get(o.GetTask(ctx, &api.GetTaskRequest{TaskId: "t2"})), codes.NotFound, "task t2 not found"},
		{"remove others' service", get(o.RemoveService(ctx, &api.RemoveServiceRequest{ServiceId: "s2"})), codes.NotFound, "service s2 not found"},
		{
			"update others' service",
			get(o.UpdateService(ctx, &api.UpdateServiceRequest{
				ServiceId: "s2", ServiceVersion: fixture.Version(t, state, model.Services, "s2"), Spec: fixture.Spec("blog_web"),
			})), codes.NotFound, "service s2 not found",
		},
		{"remove others' secret", get(o.RemoveSecret(ctx, &api.RemoveSecretRequest{SecretId: "x2"})), codes.NotFound, "secret x2 not found"},
		{"remove others' network", get(o.RemoveNetwork(ctx, &api.RemoveNetworkRequest{NetworkId: "w2"})), codes.NotFound, "network w2 not found"},
		{"a name that others have", create(fixture.Spec("blog_web")), codes.PermissionDenied, "service blog_web: " + named},
		{"an unused name", create(fixture.Spec("blog_api")), codes.PermissionDenied, "service blog_api: " + named},
		{"a name without a stack", create(fixture.Spec("web")), codes.PermissionDenied, "service web: " + named},
		{"a secret of others", create(fixture.Spec("shop_a", secret("x2", "blog_key"))), codes.InvalidArgument, "secret not found: blog_key"},
		{"no secret", create(fixture.Spec("shop_a", secret("x9", "blog_no"))), codes.InvalidArgument, "secret not found: blog_no"},
		{"a config of others", create(fixture.Spec("shop_a", config("c2", "blog_conf"))), codes.InvalidArgument, "config not found: blog_conf"},
		{"a network of others", create(fixture.Spec("shop_a", network("w2"))), codes.NotFound, "network w2 not found"},
		{
			"a volume of others", create(fixture.Spec("shop_a", volume("blog_data"))), codes.PermissionDenied,
			"service shop_a: volume blog_data: " + named,
		},
		{
			"a template for a volume of others", create(fixture.Spec("shop_a", volume(`{{index .Service.Labels "v"}}`))), codes.PermissionDenied,
			"service shop_a: volume {{index .Service.Labels \"v\"}}: " + named,
		},
		{
			"a port of others", create(fixture.Spec("shop_a", fixture.WithPorts(fixture.Port(api.PortConfig_INGRESS, 81, 1)))),
			codes.InvalidArgument, "port '81' is already in use by a service of another stack as an ingress port: publish another port",
		},
		{
			"an own port", create(fixture.Spec("shop_a", fixture.WithPorts(fixture.Port(api.PortConfig_INGRESS, 80, 1)))), codes.InvalidArgument,
			"port '80' is already in use by service 'shop_web' (s1) as an ingress port",
		},
		{"a subnet of others", get(o.CreateNetwork(ctx, &api.CreateNetworkRequest{Spec: &api.NetworkSpec{
			Annotations: &api.Annotations{Name: "shop_b"}, Ipam: &api.IPAMOptions{Configs: []*api.IPAMConfig{{Subnet: "10.9.0.0/16"}}},
		}})), codes.InvalidArgument, "network shop_b: its subnet or VXLAN network identifier is in use by a network of another stack…"},
		{"share a network", get(o.CreateNetwork(ctx, &api.CreateNetworkRequest{Spec: &api.NetworkSpec{
			Annotations: &api.Annotations{Name: "shop_b", Labels: map[string]string{netspec.SharedLabel: "true"}},
		}})), codes.PermissionDenied, "network shop_b: user anna may not share it with other stacks…"},
		{
			"remove a shared network", get(o.RemoveNetwork(ctx, &api.RemoveNetworkRequest{NetworkId: "w3"})), codes.PermissionDenied,
			"network proxy: user anna may use it, as all stacks may, but not change it: ask an admin",
		},
		{
			"a secret that others use", get(o.RemoveSecret(ctx, &api.RemoveSecretRequest{SecretId: "x1"})), codes.InvalidArgument,
			"secret 'shop_key' is in use by the following service: one of another stack",
		},
		{"a node", get(o.RemoveNode(ctx, &api.RemoveNodeRequest{NodeId: "n1", Force: true})), codes.PermissionDenied, "…"},
		{"own things", create(fixture.Spec("shop_a", secret("x1", "shop_key"), network("w3"), volume("shop_{{.Task.Slot}}"))), codes.OK, ""},
		{"a volume by the service's name", create(fixture.Spec("shop_c", volume("{{.Service.Name}}_data"))), codes.OK, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			fixture.WantStatus(t, test.err, test.code, test.text)
		})
	}
}

func get[T any](_ T, err error) error { return err }

// TestScopeFollowsTheUser shows that a user who was removed can do nothing, whatever the manager that was asked
// still believes.
func TestScopeFollowsTheUser(t *testing.T) {
	t.Parallel()
	ctx, o, state := fixture.Teams(t)
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error { return users.Remove(tx, "anna") }); err != nil {
		t.Fatal(err)
	}
	fixture.WantStatus(t, get(o.ListServices(ctx, new(api.ListServicesRequest))), codes.PermissionDenied,
		"user anna was removed from this swarm…")
	fixture.WantStatus(t, get(o.RemoveService(ctx, &api.RemoveServiceRequest{ServiceId: "s1"})), codes.PermissionDenied,
		"user anna was removed from this swarm…")
}

// TestRollbackKeepsToTheScope shows that a former specification is no way to what an admin took away.
func TestRollbackKeepsToTheScope(t *testing.T) {
	t.Parallel()
	ctx, o, state := fixture.Teams(t)
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		s := model.Clone(tx.Snapshot().Service("s1"))
		s.PreviousSpec = fixture.Spec("shop_web", func(s *api.ServiceSpec) { s.Task.Networks = []*api.NetworkAttachmentConfig{{Target: "w2"}} })
		return tx.Update(s)
	}); err != nil {
		t.Fatal(err)
	}
	_, err := o.UpdateService(ctx, &api.UpdateServiceRequest{
		ServiceId: "s1", ServiceVersion: fixture.Version(t, state, model.Services, "s1"), Spec: fixture.Spec("shop_web"),
		Rollback: api.UpdateServiceRequest_PREVIOUS,
	})
	fixture.WantStatus(t, err, codes.NotFound, "network w2 not found")
}

// TestTeamsKeepWhatAdminsGave shows that a team can scale a service to which an admin gave something of others.
func TestTeamsKeepWhatAdminsGave(t *testing.T) {
	t.Parallel()
	ctx, o, state := fixture.Teams(t)
	given := func(replicas uint64, secret string) *api.ServiceSpec {
		return fixture.Spec("shop_db", fixture.WithContainer(func(c *api.ContainerSpec) {
			c.Secrets = []*api.SecretReference{
				{SecretId: secret, SecretName: secret, Target: &api.SecretReference_File{File: &api.FileTarget{Name: "k"}}},
			}
			c.Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: "blog_data", Target: "/d"}}
		}), func(s *api.ServiceSpec) {
			s.Task.Networks = []*api.NetworkAttachmentConfig{{Target: "w2"}}
			s.Mode = &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: replicas}}
		})
	}
	made, err := o.CreateService(t.Context(), &api.CreateServiceRequest{Spec: given(1, "x2")})
	if err != nil {
		t.Fatal(err)
	}
	id := made.GetService().GetId()
	_, err = o.UpdateService(ctx,
		&api.UpdateServiceRequest{ServiceId: id, ServiceVersion: fixture.Version(t, state, model.Services, id), Spec: given(2, "x2")})
	fixture.WantStatus(t, err, codes.OK, "")
	_, err = o.CreateService(ctx, &api.CreateServiceRequest{
		Spec: fixture.Spec("shop_copy",
			fixture.WithContainer(func(c *api.ContainerSpec) { c.Secrets = given(1, "x2").GetTask().GetContainer().GetSecrets() })),
	})
	fixture.WantStatus(t, err, codes.InvalidArgument, "secret not found: x2")
}

// TestNamesOnSharedNetworks shows that a team's services do not answer to the names of others there.
func TestNamesOnSharedNetworks(t *testing.T) {
	t.Parallel()
	ctx, o, _ := fixture.Teams(t)
	on := func(network, host string, aliases ...string) *api.ServiceSpec {
		return fixture.Spec("shop_x", fixture.WithContainer(func(c *api.ContainerSpec) { c.Hostname = host }), func(s *api.ServiceSpec) {
			s.Task.Networks = []*api.NetworkAttachmentConfig{{Target: network, Aliases: aliases}}
		})
	}
	for _, test := range []struct {
		network string
		want    []string
	}{{"w1", []string{"web", "blog_web", "shop_web"}}, {"w3", []string{"shop_web"}}} {
		made, err := o.CreateService(ctx, &api.CreateServiceRequest{Spec: on(test.network, "", "web", "blog_web", "shop_web")})
		if err != nil {
			t.Fatal(err)
		}
		if got := made.GetService().GetSpec().GetTask().GetNetworks()[0].GetAliases(); !slices.Equal(got, test.want) {
			t.Errorf("on network %s the aliases are %q, want %q", test.network, got, test.want)
		}
		if _, err := o.RemoveService(ctx, &api.RemoveServiceRequest{ServiceId: made.GetService().GetId()}); err != nil {
			t.Error(err)
		}
	}
	_, err := o.CreateService(ctx, &api.CreateServiceRequest{Spec: on("w3", "blog_web")})
	fixture.WantStatus(t, err, codes.PermissionDenied,
		"service shop_x: hostname blog_web on network proxy: the scope of user anna refuses the name…")
	_, err = o.CreateService(ctx, &api.CreateServiceRequest{Spec: on("w3", "blog-web-{{.Task.Slot}}")})
	fixture.WantStatus(t, err, codes.PermissionDenied, "service shop_x: hostname blog-web-…")
	for _, host := range []string{"shop_{{.Task.Slot}}", "shop-x-{{.Task.Slot}}"} {
		made, err := o.CreateService(ctx, &api.CreateServiceRequest{Spec: on("w3", host)})
		fixture.WantStatus(t, err, codes.OK, "")
		if _, err := o.RemoveService(ctx, &api.RemoveServiceRequest{ServiceId: made.GetService().GetId()}); err != nil {
			t.Error(err)
		}
	}
}

func TestUsersAreHeldToTheirRPCs(t *testing.T) {
	t.Parallel()
	ctx, _, state := fixture.Teams(t)
	admit := scope.AuthorizeRPC(state)
	for method, text := range map[string]string{
		"/docker.swarmkit.v1.Control/CreateService": "",
		"/docker.swarmkit.v1.Control/UpdateNode": "permission denied: user anna has the role operator, " +
			"but /docker.swarmkit.v1.Control/UpdateNode needs the role admin",
		"/docker.swarmkit.v1.Watch/Watch": "permission denied: user anna has the scope shop, " +
			"but /docker.swarmkit.v1.Watch/Watch is about the whole swarm: ask an admin",
		"/docker.swarmkit.v1.Dispatcher/Tasks":        "permission denied: /docker.swarmkit.v1.Dispatcher/Tasks is only for nodes",
		"/docker.swarmkit.v1.Control/SomethingForNew": "permission denied: /docker.swarmkit.v1.Control/SomethingForNew is only for nodes",
	} {
		if err := admit(ctx, method, accessRule(method)); (err == nil) != (text == "") || err != nil && err.Error() != text {
			t.Errorf("%s: got %v, want %q", method, err, text)
		}
	}
	if err := admit(t.Context(), "/docker.swarmkit.v1.Dispatcher/Tasks", nil); err != nil {
		t.Errorf("a node's own call: %v", err)
	}
	check := scope.AuthorizeLogs(state)
	for _, test := range []struct {
		selector *api.LogSelector
		ok       bool
	}{
		{&api.LogSelector{ServiceIds: []string{"s1"}, TaskIds: []string{"t1"}}, true},
		{&api.LogSelector{ServiceIds: []string{"s1", "s2"}}, false},
		{&api.LogSelector{TaskIds: []string{"t2"}}, false},
		{&api.LogSelector{NodeIds: []string{"n1"}}, false},
	} {
		if err := check(ctx, test.selector); (err == nil) != test.ok {
			t.Errorf("logs of %v: %v", test.selector, err)
		}
	}
}

// accessRule returns the rule that a method declares, or nil if there is no such method.
func accessRule(method string) *skepv1.Access {
	d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(method[1:], "/", ".")))
	if err != nil {
		return nil
	}
	rule, _ := proto.GetExtension(d.Options(), skepv1.E_Access).(*skepv1.Access)
	return rule
}
