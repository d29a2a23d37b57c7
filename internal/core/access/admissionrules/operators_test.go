package admissionrules

import (
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
)

func TestHostAccess(t *testing.T) {
	spec := func(edit func(*api.ContainerSpec)) *api.ServiceSpec {
		c := &api.ContainerSpec{Image: "i"}
		edit(c)
		return &api.ServiceSpec{Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: c}}}
	}
	onHost := spec(func(*api.ContainerSpec) {})
	onHost.Task.Networks = []*api.NetworkAttachmentConfig{{Target: "hostid"}}
	for want, s := range map[string]*api.ServiceSpec{
		"": spec(func(c *api.ContainerSpec) {
			c.CapabilityDrop = []string{"ALL"}
			c.Privileges = &api.Privileges{NoNewPrivileges: true}
			c.Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: "v"}, {Type: api.Mount_TMPFS}, {
				Type: api.Mount_VOLUME, Source: "assets:1",
				VolumeOptions: &api.Mount_VolumeOptions{DriverConfig: &api.Driver{Name: imagespec.ImageVolumes}},
			}}
		}),
		"the bind mount of /":        spec(func(c *api.ContainerSpec) { c.Mounts = []*api.Mount{{Type: api.Mount_BIND, Source: "/"}} }),
		"the added capabilities ALL": spec(func(c *api.ContainerSpec) { c.CapabilityAdd = []string{"ALL"} }),
		"changed privileges": spec(func(c *api.ContainerSpec) {
			c.Privileges = &api.Privileges{Apparmor: new(api.Privileges_AppArmorOpts)}
		}),
		"the network of the host": onHost,
		"the label skep.device; the label skep.pid": {
			Annotations: &api.Annotations{
				Labels: map[string]string{"skep.pid": "host", "skep.device": "/dev/fuse", "skep.shm-size": "1g", "skep.stay": "true"},
			},
			Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: new(api.ContainerSpec)}},
		},
		"the volume driver options of /x": spec(func(c *api.ContainerSpec) {
			c.Mounts = []*api.Mount{
				{
					Type: api.Mount_VOLUME, Target: "/x",
					VolumeOptions: &api.Mount_VolumeOptions{DriverConfig: &api.Driver{Options: map[string]string{"device": "/"}}},
				},
			}
		}),
		"a runtime other than containers": {Task: &api.TaskSpec{Runtime: &api.TaskSpec_Generic{Generic: new(api.GenericRuntimeSpec)}}},
	} {
		if got := strings.Join(HostAccess(s, Allowance{HostNetwork: "hostid"}), "; "); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	if got := (classes{}).unclassified(onHost.ProtoReflect()); !slices.Equal(got, []string{"task"}) {
		t.Errorf("without decisions an operator may set all but %v", got)
	}
	fields, message := fieldClasses(), onHost.ProtoReflect().Descriptor()
	coveredAll := fields.covers(message)
	delete(fields, string(new(api.Mount).ProtoReflect().Descriptor().Fields().Get(0).FullName()))
	if !coveredAll || fields.covers(message) {
		t.Error("covers must hold only if each nested field has a class")
	}
	old := spec(func(c *api.ContainerSpec) { c.CapabilityAdd = []string{"ALL"} })
	old.Mode = &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}}
	scaled := model.Clone(old)
	scaled.GetReplicated().Replicas = 9
	scaled.Task.ForceUpdate++
	if !SameProgram(old, scaled) {
		t.Error("scaling changes more")
	}
	scaled.GetTask().GetContainer().Image = "other"
	if SameProgram(old, scaled) {
		t.Error("another image changes nothing")
	}
}
