package admissionrules

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// TestClasses wants a class for everything that an operator can write, and none for anything else. Other tests check the labels
// and the log options.
func TestClasses(t *testing.T) {
	fields := fieldClasses()
	var names []string
	var walk func(protoreflect.MessageDescriptor)
	walk = func(m protoreflect.MessageDescriptor) {
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			if name := string(f.FullName()); !slices.Contains(names, name) {
				names = append(names, name)
				if hasFields(f) && fields[name] != AdminOnly {
					walk(f.Message())
				}
			}
		}
	}
	for _, spec := range []proto.Message{new(api.ServiceSpec), new(api.NetworkSpec), new(api.SecretSpec), new(api.ConfigSpec)} {
		walk(spec.ProtoReflect().Descriptor())
	}
	wantClasses(t, "fieldClasses", fields, names)

	for _, option := range netspec.NetworkOptions() {
		if networkOptionClasses()[option] == Unclassified {
			t.Errorf("networkOptionClasses lacks %s", option)
		}
	}
}

func wantClasses(t *testing.T, what string, have classes, names []string) {
	t.Helper()
	for _, name := range names {
		if have[name] == Unclassified {
			t.Errorf("%s lacks %s: decide whether an operator may set it", what, name)
		}
	}
	for name := range have {
		if !slices.Contains(names, name) {
			t.Errorf("%s has %s, which does not exist", what, name)
		}
	}
}

// TestAdminOnlyOptions checks that the table of labels agrees with what is enforced.
func TestAdminOnlyOptions(t *testing.T) {
	values := map[string]string{
		"privileged": "true", "post-start": `[{"command":["x"],"privileged":true}]`, "pre-stop": `[{"command":["x"],"privileged":true}]`,
		"device": "/dev/sda", "device-cgroup-rule": "c 1:* rwm", "gpus": "all", "pid": "host", "ipc": "host", "uts": "host",
		"cgroupns": "host", "cgroup-parent": "/x", "csi": "node", "userns": "host", "security-opt": "seccomp=unconfined",
		"annotation": "a=b", "oom-kill-disable": "true", "oom-score-adj": "-1", "cpu-rt-period": "5", "cpu-rt-runtime": "5",
	}
	for _, label := range containeropt.AllOptionLabels() {
		value, listed := values[label[len("skep."):]]
		if listed != (labelClasses()[label] == AdminOnly) {
			t.Errorf("%s has the class %d, and the value %q here", label, labelClasses()[label], value)
		}
		spec := &api.ServiceSpec{Annotations: &api.Annotations{Labels: map[string]string{label: value}}}
		if _, err := containeropt.ReadOptions(spec.GetAnnotations().GetLabels()); listed && (err != nil || NeedsAdmin(nil, spec, Allowance{}) == "") {
			t.Errorf("an operator may set %s=%s: %v", label, value, err)
		}
	}
}

func TestUlimits(t *testing.T) {
	for _, c := range []struct {
		name  string
		hard  int64
		admin bool
	}{{"memlock", -1, false}, {"rtprio", 0, false}, {"rtprio", 99, true}, {"nice", 20, false}, {"nice", 21, true}, {"nice", -1, true}, {"new", 1, true}} {
		container := &api.ContainerSpec{Ulimits: []*api.ContainerSpec_Ulimit{{Name: c.name, Hard: c.hard}}}
		spec := &api.ServiceSpec{Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: container}}}
		if by := NeedsAdmin(nil, spec, Allowance{}); (by != "") != c.admin {
			t.Errorf("%s=%d: %q", c.name, c.hard, by)
		}
	}
}

func TestNetworkOptions(t *testing.T) {
	for option, admin := range map[string]bool{
		"encrypted": false, netspec.MTUOption: false, "owner": false,
		"com.docker.network.bridge.name": true, "com.docker.network.host_ipv4": true, "skep.future": true,
	} {
		if by := NetworkNeedsAdmin("overlay", map[string]string{option: "1"}, false); (by != "") != admin {
			t.Errorf("%s: %q", option, by)
		}
	}
}
