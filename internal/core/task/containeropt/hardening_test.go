package containeropt

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

func TestReadHardening(t *testing.T) {
	for _, c := range []struct{ given, want, fails string }{
		{"read-only no-new-privileges cap-drop=ALL", "cap-drop=ALL no-new-privileges read-only", ""},
		{"READ_ONLY=true cap_drop=cap_net_raw,mknod cap-drop=MKNOD", "cap-drop=MKNOD cap-drop=NET_RAW read-only", ""},
		{"cap-drop=ALL cap-drop=NET_RAW", "cap-drop=ALL", ""},
		{"", "", ""},
		{"cap-drop", "", "needs capabilities"},
		{"cap-drop=FLY", "", `there is no capability "FLY"`},
		{"read-only=false", "", "`skep defaults rm read-only` removes it"},
		{"privileged", "", "choose from read-only, no-new-privileges, cap-drop"},
	} {
		h, err := ReadHardening(strings.Fields(c.given))
		if c.fails != "" {
			if err == nil || !strings.Contains(err.Error(), c.fails) {
				t.Errorf("%s: %v", c.given, err)
			}
			continue
		}
		if got := strings.Join(h.Values(), " "); err != nil || got != c.want {
			t.Errorf("%s: %s, %v", c.given, got, err)
		}
		if again, err := ReadHardening(h.Values()); err != nil || !again.Covers(h) || !h.Covers(again) {
			t.Errorf("%s: read again: %v, %v", c.given, again, err)
		}
	}
}

// TestDefaultsFor checks how defaults combine with a service's own settings.
func TestDefaultsFor(t *testing.T) {
	d := Defaults{"": {NoNewPrivileges: true, CapDrop: []string{"MKNOD", "NET_RAW"}}, "shop": {ReadOnly: true, CapDrop: []string{"ALL"}}}
	none := func(*api.ServiceSpec) {}
	label := func(k, v string) func(*api.ServiceSpec) {
		return func(s *api.ServiceSpec) { s.Annotations.Labels = map[string]string{k: v} }
	}
	for name, c := range map[string]struct {
		service string
		edit    func(*api.ServiceSpec)
		want    string
	}{
		"of the swarm":     {"web", none, "cap-drop=MKNOD cap-drop=NET_RAW no-new-privileges"},
		"and of the stack": {"shop_web", none, "cap-drop=ALL no-new-privileges read-only"},
		"of another stack": {"shopping_web", none, "cap-drop=MKNOD cap-drop=NET_RAW no-new-privileges"},
		"read-only already": {
			"shop_web", func(s *api.ServiceSpec) { s.GetTask().GetContainer().ReadOnly = true }, "cap-drop=ALL no-new-privileges",
		},
		"without one": {"shop_web", label("skep.no-default", "read-only, cap_drop"), "no-new-privileges"},
		"without all": {"shop_web", label("skep.no-default", "all"), ""},
		"with a capability added": {
			"web", func(s *api.ServiceSpec) { s.GetTask().GetContainer().CapabilityAdd = []string{"CAP_NET_RAW"} },
			"cap-drop=MKNOD no-new-privileges",
		},
		"with new privileges": {"web", label("skep.security-opt", "no-new-privileges:false"), "cap-drop=MKNOD cap-drop=NET_RAW"},
		"privileged":          {"web", label("skep.privileged", "true"), "no-new-privileges"},
		"no container":        {"web", func(s *api.ServiceSpec) { s.Task.Runtime = nil }, ""},
	} {
		s := &api.ServiceSpec{
			Annotations: &api.Annotations{Name: c.service}, Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: new(api.ContainerSpec)}},
		}
		c.edit(s)
		if got := strings.Join(d.For(s.GetAnnotations(), s.GetTask()).Values(), " "); got != c.want {
			t.Errorf("%s: %s", name, got)
		}
	}
}

// TestHardened: a node gets the defaults in Docker's fields, and the stored task keeps its service's spec.
func TestHardened(t *testing.T) {
	specified := &api.ContainerSpec{
		Mounts:         []*api.Mount{{Type: api.Mount_VOLUME, Source: "cache", Target: "/tmp/"}},
		CapabilityDrop: []string{"CAP_KILL"},
		Privileges:     &api.Privileges{Apparmor: &api.Privileges_AppArmorOpts{Mode: api.Privileges_AppArmorOpts_DISABLED}},
	}
	task := &api.Task{Spec: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: model.Clone(specified)}}}
	if Hardened(task) != task {
		t.Error("a task without defaults is copied")
	}
	SetHardening(task, Hardening{ReadOnly: true, NoNewPrivileges: true, CapDrop: []string{"MKNOD", "NET_RAW"}})
	got := Hardened(task).GetSpec().GetContainer()
	if d := cmp.Diff(specified, task.GetSpec().GetContainer(), protocmp.Transform()); d != "" {
		t.Errorf("the task changed: %s", d)
	}
	if !got.GetReadOnly() || !got.GetPrivileges().GetNoNewPrivileges() ||
		got.GetPrivileges().GetApparmor().GetMode() != api.Privileges_AppArmorOpts_DISABLED ||
		!slices.Equal(got.GetCapabilityDrop(), []string{"CAP_KILL", "CAP_MKNOD", "CAP_NET_RAW"}) {
		t.Errorf("%v", got)
	}
	var targets []string
	for _, m := range got.GetMounts() {
		targets = append(targets, m.GetType().String()+" "+m.GetTarget())
	}
	if want := []string{"VOLUME /tmp/", "TMPFS /run", "TMPFS /var/tmp"}; !slices.Equal(targets, want) {
		t.Errorf("mounts %v", targets)
	}
}
