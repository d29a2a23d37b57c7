package specdiff_test

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"
	"pgregory.net/rapid"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/specdiff"
)

// fullSpec returns a specification that sets every field that two spellings can differ in.
func fullSpec() *api.ServiceSpec {
	second := func() *durationpb.Duration { return &durationpb.Duration{Seconds: 1} }
	update := func() *api.UpdateConfig {
		return &api.UpdateConfig{
			Parallelism: 2, Delay: second(), Monitor: second(), FailureAction: api.UpdateConfig_CONTINUE, MaxFailureRatio: 0.5,
			Order: api.UpdateConfig_START_FIRST,
		}
	}
	return &api.ServiceSpec{
		Annotations: &api.Annotations{Name: "web", Labels: map[string]string{"a": "b"}},
		Mode:        &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 2}},
		Update:      update(), Rollback: update(),
		Endpoint: &api.EndpointSpec{
			Mode:  api.EndpointSpec_DNSRR,
			Ports: []*api.PortConfig{{TargetPort: 80, PublishedPort: 8080, PublishMode: api.PortConfig_HOST}, {TargetPort: 81}},
		},
		Task: &api.TaskSpec{
			Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{
				Image: "web:1", Labels: map[string]string{"c": "d"}, Command: []string{"run"}, Args: []string{"-v", "x"}, Hostname: "h",
				Env: []string{"A=1", "B=2"},
				Dir: "/srv", User: "1", Groups: []string{"5", "6"}, Init: wrapperspb.Bool(false), Tty: true, OpenStdin: true, ReadOnly: true,
				StopSignal: "INT",
				Privileges: &api.Privileges{NoNewPrivileges: true, Seccomp: &api.Privileges_SeccompOpts{Mode: api.Privileges_SeccompOpts_UNCONFINED}},
				Mounts: []*api.Mount{
					{Type: api.Mount_BIND, Source: "/x", Target: "/a", BindOptions: &api.Mount_BindOptions{Propagation: api.Mount_BindOptions_SHARED}},
					{
						Type: api.Mount_VOLUME, Source: "v", Target: "/b", VolumeOptions: &api.Mount_VolumeOptions{
							Labels: map[string]string{"e": "f"}, DriverConfig: &api.Driver{Name: "nfs", Options: map[string]string{"o": "p"}},
						},
					},
					{Type: api.Mount_TMPFS, Target: "/c", TmpfsOptions: &api.Mount_TmpfsOptions{SizeBytes: 9, Mode: 0o700}},
				},
				StopGracePeriod: second(), PullOptions: &api.ContainerSpec_PullOptions{RegistryAuth: "k"},
				Secrets: []*api.SecretReference{
					{
						SecretId: "s", SecretName: "pw",
						Target: &api.SecretReference_File{File: &api.FileTarget{Name: "pw", Uid: "7", Gid: "8", Mode: 0o400}},
					},
				},
				Configs: []*api.ConfigReference{
					{ConfigId: "c", ConfigName: "cf", Target: &api.ConfigReference_File{File: &api.FileTarget{Name: "/etc/cf", Mode: 0o444}}},
				},
				Hosts:       []string{"10.0.0.1 one", "10.0.0.2 two"},
				DnsConfig:   &api.ContainerSpec_DNSConfig{Nameservers: []string{"9.9.9.9", "1.1.1.1"}, Search: []string{"a.b"}},
				Healthcheck: &api.HealthConfig{Test: []string{"CMD", "true"}, Interval: second(), Retries: 3}, PidsLimit: 9,
				Sysctls:       map[string]string{"g": "h"},
				CapabilityAdd: []string{"CAP_NET_ADMIN"}, CapabilityDrop: []string{"ALL"},
				Ulimits: []*api.ContainerSpec_Ulimit{{Name: "nofile", Soft: 1, Hard: 2}}, OomScoreAdj: 5,
			}},
			Resources: &api.ResourceRequirements{
				Limits: &api.Resources{NanoCpus: 1, MemoryBytes: 2}, Reservations: &api.Resources{NanoCpus: 3}, SwapBytes: wrapperspb.Int64(4),
				MemorySwappiness: wrapperspb.Int64(5),
			},
			Restart: &api.RestartPolicy{Condition: api.RestartPolicy_ON_FAILURE, Delay: second(), MaxAttempts: 3, Window: second()},
			Placement: &api.Placement{
				Constraints: []string{"node.role==worker"}, MaxReplicas: 1, Platforms: []*api.Platform{{Os: "linux", Architecture: "amd64"}},
			},
			LogDriver: &api.Driver{Name: "local", Options: map[string]string{"max-size": "1m"}},
			Networks: []*api.NetworkAttachmentConfig{
				{Target: "n1", Aliases: []string{"x", "web"}}, {Target: "n2", DriverAttachmentOpts: map[string]string{"q": "r"}},
			},
			ForceUpdate: 1,
		},
	}
}

// TestNormalIsOneForm changes how specifications are written, and not what they ask for.
func TestNormalIsOneForm(t *testing.T) {
	bare := func() *api.ServiceSpec {
		return &api.ServiceSpec{
			Annotations: &api.Annotations{Name: "x"}, Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}},
			Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Image: "x"}}},
		}
	}
	for name, c := range map[string]struct {
		spec   func() *api.ServiceSpec
		change func(s *api.ServiceSpec, c *api.ContainerSpec)
	}{
		"empty parts": {bare, func(s *api.ServiceSpec, c *api.ContainerSpec) {
			s.Endpoint, s.Task.Placement = new(api.EndpointSpec), new(api.Placement)
			s.Task.Resources = &api.ResourceRequirements{Limits: new(api.Resources), Reservations: new(api.Resources)}
			c.Privileges = &api.Privileges{Seccomp: new(api.Privileges_SeccompOpts)}
			c.DnsConfig, c.PullOptions, c.Labels = new(api.ContainerSpec_DNSConfig), new(api.ContainerSpec_PullOptions), map[string]string{}
			c.Healthcheck = &api.HealthConfig{Interval: durationpb.New(0), Timeout: durationpb.New(0)}
			s.Task.LogDriver = new(api.Driver)
		}},
		"defaults": {bare, func(s *api.ServiceSpec, c *api.ContainerSpec) {
			s.Update, s.Rollback = model.DefaultUpdate(), &api.UpdateConfig{Parallelism: 1}
			s.Task.Restart = &api.RestartPolicy{Condition: api.RestartPolicy_ANY, Window: durationpb.New(0)}
			c.StopGracePeriod = durationpb.New(model.DefaultStopGrace)
		}},
		"names of an image": {bare, func(_ *api.ServiceSpec, c *api.ContainerSpec) { c.Image = "docker.io/library/x:latest" }},
		"networks of old clients": {fullSpec, func(s *api.ServiceSpec, _ *api.ContainerSpec) {
			s.Networks, s.Task.Networks = s.GetTask().GetNetworks(), nil //nolint:staticcheck // that is what they write
		}},
		"paths": {fullSpec, func(_ *api.ServiceSpec, c *api.ContainerSpec) {
			c.Secrets[0].GetFile().Name, c.Configs[0].GetFile().Name = "/run/secrets/pw", "etc//cf"
			c.Mounts[0].Source, c.Mounts[0].Target = "/x/", "/a/"
			c.Configs[0].GetFile().Uid = "0"
		}},
		"order": {fullSpec, func(s *api.ServiceSpec, c *api.ContainerSpec) {
			slices.Reverse(c.Env)
			slices.Reverse(c.Groups)
			slices.Reverse(c.Hosts)
			slices.Reverse(c.Mounts)
			slices.Reverse(s.Endpoint.Ports)
			slices.Reverse(s.Task.Networks)
			slices.Reverse(s.Task.Networks[1].Aliases)
		}},
		"spellings": {fullSpec, func(s *api.ServiceSpec, c *api.ContainerSpec) {
			c.CapabilityAdd, c.CapabilityDrop, c.StopSignal = []string{"net_admin"}, []string{"all"}, "SIGINT"
			s.Task.Placement.Constraints = []string{" Node.Role  == worker", "node.role==worker"}
			s.Task.Placement.Platforms[0].Architecture = "x86_64"
		}},
	} {
		a, b := c.spec(), c.spec()
		c.change(b, b.GetTask().GetContainer())
		if diff := cmp.Diff(specdiff.Normal(a), specdiff.Normal(b), protocmp.Transform()); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
	if s := specdiff.Normal(nil); s.GetTask().GetRestart().GetCondition() != model.DefaultRestartCondition {
		t.Errorf("nothing becomes %v", s)
	}
}

// TestNormalKeepsChanges changes each field of a specification by itself: none may get lost.
func TestNormalKeepsChanges(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		before, after := fullSpec(), fullSpec()
		at := change(t, after.ProtoReflect())
		if proto.Equal(specdiff.Normal(before), specdiff.Normal(after)) {
			t.Fatalf("a change of %s is none", at)
		}
		if !proto.Equal(before, fullSpec()) {
			t.Fatal("comparing changed the specification")
		}
	})
}

// change sets a field that is set, anywhere below m, to another value, and returns its name.
func change(t *rapid.T, m protoreflect.Message) protoreflect.FullName {
	var set []protoreflect.FieldDescriptor
	for i := range m.Descriptor().Fields().Len() {
		if f := m.Descriptor().Fields().Get(i); m.Has(f) {
			set = append(set, f)
		}
	}
	f := rapid.SampledFrom(set).Draw(t, "field")
	v := m.Mutable
	switch {
	case f.IsMap():
		v(f).Map().Set(protoreflect.ValueOfString("new").MapKey(), protoreflect.ValueOfString("value"))
	case f.IsList():
		i := rapid.IntRange(0, m.Get(f).List().Len()-1).Draw(t, "index")
		if f.Message() != nil {
			return change(t, v(f).List().Get(i).Message())
		}
		v(f).List().Set(i, protoreflect.ValueOfString(m.Get(f).List().Get(i).String()+"0"))
	case f.Message() != nil:
		if name := f.Message().FullName(); name == "google.protobuf.BoolValue" {
			v(f).Message().Set(f.Message().Fields().Get(0), protoreflect.ValueOfBool(true))
			return f.FullName()
		}
		return change(t, v(f).Message())
	default:
		m.Set(f, another(f, m.Get(f)))
	}
	return f.FullName()
}

func another(f protoreflect.FieldDescriptor, v protoreflect.Value) protoreflect.Value {
	switch f.Kind() {
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(!v.Bool())
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(v.Enum() ^ 1)
	case protoreflect.Int32Kind:
		return protoreflect.ValueOfInt32(int32(v.Int()) + 1)
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOfUint32(uint32(v.Uint()) ^ 1)
	case protoreflect.Int64Kind:
		return protoreflect.ValueOfInt64(v.Int() + 1)
	case protoreflect.Uint64Kind:
		return protoreflect.ValueOfUint64(v.Uint() + 1)
	case protoreflect.FloatKind:
		return protoreflect.ValueOfFloat32(float32(v.Float()) + 1)
	default:
		return protoreflect.ValueOfString(v.String() + "0")
	}
}
