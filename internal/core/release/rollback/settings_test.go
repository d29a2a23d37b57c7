package rollback

import (
	"maps"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/store"
)

// TestKeepSettings checks the labels that a service has after a rollback without consent.
func TestKeepSettings(t *testing.T) {
	const (
		site  = "skep.https=shop.test "
		users = site + "skep.https.users=staff "
		auth  = site + "skep.https.auth=https://login.test/check "
		allow = site + "skep.https.allow="
	)
	for _, c := range []struct{ name, then, now, want string }{
		{"a new password", site, users, users},
		{"other users", site + "skep.https.users=former", users, users},
		{"a password for fewer paths", users + "skep.https.users.paths=/admin", users, users},
		{"a password for more paths returns", users, users + "skep.https.users.paths=/admin", users},
		{"a removed password returns", users, site, users},
		{"a new allow-list", site, allow + "10.0.0.0/8", allow + "10.0.0.0/8"},
		{"a wider allow-list", allow + "10.0.0.0/8", allow + "10.1.0.0/16", allow + "10.1.0.0/16"},
		{"a narrower allow-list returns", allow + "10.1.0.0/16", allow + "10.0.0.0/8", allow + "10.1.0.0/16"},
		{"forward authentication", site, auth, auth},
		{"which excludes a password", users, auth, auth},
		{"no route needs no guard", "", users, ""},
		{"the address of a port", "", "skep.publish.address=8080=127.0.0.1", "skep.publish.address=8080=127.0.0.1"},
		{"the loopback returns", "skep.publish.address=8080=127.0.0.1", "skep.publish.address=8080=10.0.0.1", "skep.publish.address=8080=127.0.0.1"},
		{"new backups", "", "skep.backup=@daily", "skep.backup=@daily"},
		{"another schedule returns", "skep.backup=@hourly", "skep.backup=@daily", "skep.backup=@hourly"},
		{"other labels return", site + "team=a", users + "team=b", users + "team=a"},
	} {
		now := &api.Service{Spec: specWith(c.now)}
		step := &Step{Name: "web", Service: now, Spec: specWith(c.then), Writes: true}
		plan := &Plan{Steps: []*Step{step}}
		(&scope{s: store.Empty(), services: map[string]*api.Service{"web": now}}).keepSettings(plan)
		if got := step.Spec.GetAnnotations().GetLabels(); !maps.Equal(got, specWith(c.want).GetAnnotations().GetLabels()) {
			t.Errorf("%s: got %v, want %s", c.name, got, c.want)
		}
		if isKept := c.want != c.then; isKept != (len(plan.Kept) == 1) || isKept != (len(step.Notes) == 1) {
			t.Errorf("%s: the plan names %v and notes %q", c.name, plan.Kept, step.Notes)
		}
	}
}

// specWith returns a spec with a volume, a published port, and some labels.
func specWith(labels string) *api.ServiceSpec {
	spec := &api.ServiceSpec{
		Annotations: &api.Annotations{Name: "web", Labels: map[string]string{}},
		Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{
			Mounts: []*api.Mount{{Type: api.Mount_VOLUME, Source: "data", Target: "/data"}},
		}}},
		Endpoint: &api.EndpointSpec{Ports: []*api.PortConfig{{TargetPort: 80, PublishedPort: 8080}}},
	}
	for label := range strings.FieldsSeq(labels) {
		key, value, _ := strings.Cut(label, "=")
		spec.Annotations.Labels[key] = value
	}
	return spec
}

// TestKeepRoutesOfOtherServices rolls back releases that have moved a guarded route to the service admin.
func TestKeepRoutesOfOtherServices(t *testing.T) {
	const password = " skep.https.users=staff"
	for _, c := range []struct{ name, webThen, webNow, adminNow, want string }{
		{"a rename", "skep.https=shop.test", "", "skep.https=shop.test" + password, "the password of web"},
		{"a host", "skep.https=shop.test,admin.test", "skep.https=shop.test", "skep.https=admin.test" + password, "admin, web"},
		{"a path", "skep.https=shop.test", "skep.https=shop.test", "skep.https=shop.test/admin" + password, "admin"},
		{"a wildcard", "skep.https=*.shop.test", "skep.https=*.shop.test", "skep.https=admin.shop.test" + password, "admin"},
		{"a route that ends", "skep.https=shop.test", "skep.https=shop.test", "skep.https=admin.test" + password, ""},
		{"the same guard", "skep.https=shop.test" + password, "skep.https=shop.test" + password, "skep.https=shop.test/admin" + password, ""},
		{"no guard", "skep.https=shop.test", "skep.https=shop.test", "skep.https=shop.test/admin", ""},
	} {
		web := &Step{Name: "web", Spec: specWith(c.webThen), Writes: true}
		if c.webNow != "" {
			web.Service = &api.Service{Spec: specWith(c.webNow)}
		}
		plan := &Plan{Steps: []*Step{{Name: "admin", Service: &api.Service{Spec: specWith(c.adminNow)}, Writes: true}, web}}
		(&scope{s: store.Empty()}).keepSettings(plan)
		var kept []string
		for _, k := range plan.Kept {
			kept = append(kept, k.GetName())
		}
		if got := strings.Join(kept, ", "); got != c.want {
			t.Errorf("%s: the plan keeps %q, want %q", c.name, got, c.want)
		}
	}
}
