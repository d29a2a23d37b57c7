package ops_test

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func volumeSpec(name string) *api.VolumeSpec {
	return &api.VolumeSpec{
		Annotations: &api.Annotations{Name: name}, Driver: &api.Driver{Name: "disk"},
		AccessMode: &api.VolumeAccessMode{AccessType: &api.VolumeAccessMode_Block{Block: new(api.VolumeAccessMode_BlockVolume)}},
	}
}

func TestCreateVolume(t *testing.T) {
	stored := &api.Volume{Id: "v", Spec: volumeSpec("data"), VolumeInfo: &api.VolumeInfo{VolumeId: "disk-1"}}
	o, _ := fixture.NewOps(t, nil, stored)
	for want, edit := range map[string]func(*api.VolumeSpec){
		"needs a CSI driver":   func(s *api.VolumeSpec) { s.Driver.Name = "local" },
		"has no access type":   func(s *api.VolumeSpec) { s.AccessMode = nil },
		"between 0 and":        func(s *api.VolumeSpec) { s.CapacityRange = &api.CapacityRange{RequiredBytes: 2, LimitBytes: 1} },
		"secret not found: pw": func(s *api.VolumeSpec) { s.Secrets = []*api.VolumeSecret{{Key: "k", Secret: "pw"}} },
		`group "a b"`:          func(s *api.VolumeSpec) { s.Group = "a b" },
		"ext4 is corrupted": func(s *api.VolumeSpec) {
			s.AccessMode = &api.VolumeAccessMode{
				Scope: api.VolumeAccessMode_MULTI_NODE, Sharing: api.VolumeAccessMode_ONE_WRITER,
				AccessType: &api.VolumeAccessMode_Mount{Mount: &api.VolumeAccessMode_MountVolume{FsType: "ext4"}},
			}
		},
	} {
		spec := volumeSpec("new")
		edit(spec)
		_, err := o.CreateVolume(t.Context(), &api.CreateVolumeRequest{Spec: spec})
		wantVolumeError(t, err, codes.InvalidArgument, want)
	}
	_, err := o.CreateVolume(t.Context(), &api.CreateVolumeRequest{Spec: volumeSpec("DATA")})
	wantVolumeError(t, err, codes.AlreadyExists, "already exists")
	twin := volumeSpec("twin")
	twin.Annotations.Labels = map[string]string{clustervol.AdoptLabel: "disk-1"}
	_, err = o.CreateVolume(t.Context(), &api.CreateVolumeRequest{Spec: twin})
	wantVolumeError(t, err, codes.AlreadyExists, "is already the volume data")
}

func TestRemoveVolumeOfService(t *testing.T) {
	service := fixture.Service("s", "db", fixture.WithContainer(func(c *api.ContainerSpec) {
		c.Mounts = []*api.Mount{{Type: api.Mount_CLUSTER, Source: "data", Target: "/data"}}
	}))
	o, state := fixture.NewOps(t, nil, service, &api.Volume{Id: "v", Spec: volumeSpec("data"), VolumeInfo: &api.VolumeInfo{VolumeId: "1"}})
	_, err := o.RemoveVolume(t.Context(), &api.RemoveVolumeRequest{VolumeId: "v"})
	wantVolumeError(t, err, codes.FailedPrecondition, "is in use by service db")
	_, err = o.UpdateVolume(t.Context(), &api.UpdateVolumeRequest{
		VolumeId: "v", VolumeVersion: fixture.Version(t, state, model.Volumes, "v"), Spec: &api.VolumeSpec{Availability: api.VolumeSpec_DRAIN},
	})
	fixture.WantStatus(t, err, codes.OK, "")
	_, err = o.RemoveVolume(t.Context(), &api.RemoveVolumeRequest{VolumeId: "v"})
	fixture.WantStatus(t, err, codes.OK, "")
	if v := clustervol.Get(state.View(), "v"); !v.GetPendingDelete() {
		t.Errorf("the record must stay until the driver has deleted the storage: %v", v)
	}
}

func wantVolumeError(t *testing.T, err error, code codes.Code, part string) {
	t.Helper()
	if s := status.Convert(err); s.Code() != code || !strings.Contains(s.Message(), part) {
		t.Errorf("got %v, want %v with %q", err, code, part)
	}
}
