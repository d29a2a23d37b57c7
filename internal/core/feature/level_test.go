package feature

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-dev/skep/api"
)

func TestFieldLevel(t *testing.T) {
	levels := []LevelSpec{
		{Level: 1},
		{Level: 2, Fields: []protoreflect.FullName{"docker.swarmkit.v1.ContainerSpec.hostname"}},
		{Level: 3, Fields: []protoreflect.FullName{"docker.swarmkit.v1.PortConfig.name"}},
	}
	service := func(c *api.ContainerSpec, ports ...*api.PortConfig) *api.Service {
		return &api.Service{Spec: &api.ServiceSpec{
			Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: c}}, Endpoint: &api.EndpointSpec{Ports: ports},
		}}
	}
	for name, tt := range map[string]struct {
		m     proto.Message
		want  Level
		field protoreflect.Name
	}{
		"nothing":   {nil, 1, ""},
		"old":       {service(&api.ContainerSpec{Image: "a"}, new(api.PortConfig)), 1, ""},
		"new":       {service(&api.ContainerSpec{Hostname: "a"}, new(api.PortConfig)), 2, "hostname"},
		"in a list": {service(&api.ContainerSpec{Hostname: "a"}, new(api.PortConfig), &api.PortConfig{Name: "a"}), 3, "name"},
	} {
		if level, field := FieldLevel(tt.m, levels); level != tt.want || field.Name() != tt.field {
			t.Errorf("%s: %s of level %d", name, field, level)
		}
	}
}

func TestUnknownFields(t *testing.T) {
	labels := &api.Annotations{Name: "a"}
	blacklisted := &api.Cluster{BlacklistedCertificates: map[string]*api.BlacklistedCertificate{"a": {}}}
	s := &api.Service{Spec: &api.ServiceSpec{Annotations: labels}}
	if in := UnknownFields(s); in != "" {
		t.Errorf("known fields are unknown: %s", in)
	}
	unknown := protowire.AppendVarint(protowire.AppendTag(nil, 1000, protowire.VarintType), 1)
	labels.ProtoReflect().SetUnknown(unknown)
	blacklisted.GetBlacklistedCertificates()["a"].ProtoReflect().SetUnknown(unknown)
	if in := UnknownFields(s); in != "docker.swarmkit.v1.Annotations" {
		t.Errorf("found in %q", in)
	}
	if in := UnknownFields(blacklisted); in != "docker.swarmkit.v1.BlacklistedCertificate" {
		t.Errorf("in a map found in %q", in)
	}
}

// The levels are numbered without gaps, say which version to install, and have each kind once.
func TestLevels(t *testing.T) {
	var kinds []string
	for i, news := range Levels() {
		if news.Level != LevelBase+Level(i) || (news.Since == "") != (i == 0) {
			t.Errorf("level %d is number %d and since %q", news.Level, i+1, news.Since)
		}
		kinds = append(kinds, news.Kinds...)
	}
	if len(Levels()) != int(LevelNewest) {
		t.Errorf("there are %d levels, and the newest is %d", len(Levels()), LevelNewest)
	}
	slices.Sort(kinds)
	if len(slices.Compact(slices.Clone(kinds))) != len(kinds) {
		t.Errorf("a kind is in two levels: %q", kinds)
	}
}
