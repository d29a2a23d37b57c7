package feature

import (
	"testing"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/skep-dev/skep/api"
)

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
