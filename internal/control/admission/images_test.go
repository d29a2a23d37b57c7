package admission_test

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestImagesOfOthers: the leader refuses images that were built for another stack, and those of registries with
// credentials of stacks unless the manager that was asked has found out that the person may read them.
func TestImagesOfOthers(t *testing.T) {
	t.Parallel()
	_, o, state := fixture.Teams(t)
	shops, free := "sha256:"+strings.Repeat("a", 64), "sha256:"+strings.Repeat("b", 64)
	private := "sha256:" + strings.Repeat("d", 64)
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		return errors.Join(imagecopies.Keep(tx, rand.Reader, shops, "shop-web:1", "n1"), imagecopies.Keep(tx, rand.Reader, free, "tools:1", "n1"),
			imagecopies.Keep(tx, rand.Reader, private, "registry.test/app:2", "n1"),
			logins.Put(tx, rand.Reader, &skepv1.RegistryLogin{Registry: "registry.test", Username: "shop", Password: "x", Stack: "shop"}))
	}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		user, service, image string
		read                 []string
		want                 codes.Code
		text                 string
	}{
		{"anna", "shop_a", "shop-web:1@" + shops, nil, codes.OK, ""},
		{
			"bert", "blog_a", "shop-web:1@" + shops, nil, codes.PermissionDenied,
			"service blog_a: image shop-web:1@" + shops + " was built or loaded for a stack that is not in the scope of user bert…",
		},
		{"bert", "blog_b", "blog_mine@" + shops, nil, codes.PermissionDenied, "service blog_b: …"},
		{"bert", "blog_c", "tools:1@" + free, nil, codes.OK, ""},
		{"bert", "blog_d", "nginx:1.29", nil, codes.OK, ""},
		{
			"bert", "blog_e", "registry.test/app:1", nil, codes.PermissionDenied,
			"service blog_e: registry registry.test has not yet confirmed that user bert may read image registry.test/app:1…",
		},
		{"bert", "blog_f", "registry.test/app:1", []string{"registry.test/other:1"}, codes.PermissionDenied, "service blog_f: …"},
		{"bert", "blog_g", "registry.test/app:1@sha256:" + strings.Repeat("c", 64), []string{"registry.test/app:1"}, codes.OK, ""},
		{"bert", "blog_h", "other:1@" + private, []string{"other:1"}, codes.PermissionDenied, "service blog_h: image other:1@…"},
		{"bert", "blog_i", "registry.test/app:2@" + private, nil, codes.PermissionDenied, "service blog_i: registry registry.test has not…"},
		{"anna", "shop_b", "registry.test/app:2@" + private, []string{"registry.test/app:2"}, codes.OK, ""},
		{"bert", "blog_j", free + "@" + free, nil, codes.PermissionDenied, "service blog_j: image sha256:…"},
	} {
		ctx := fixture.As(t.Context(), c.user)
		p := proto.CloneOf(wire.PrincipalOf(ctx))
		p.Images = c.read
		made, err := o.CreateService(wire.WithPrincipal(ctx, p),
			&api.CreateServiceRequest{Spec: fixture.Spec(c.service, fixture.WithContainer(func(s *api.ContainerSpec) { s.Image = c.image }))})
		fixture.WantStatus(t, err, c.want, c.text)
		if err != nil {
			continue
		}
		// What a service has, it keeps without another question.
		s := made.GetService()
		s.GetSpec().GetAnnotations().Labels = map[string]string{"a": "b"}
		if _, err := o.UpdateService(ctx,
			&api.UpdateServiceRequest{ServiceId: s.GetId(), ServiceVersion: s.GetMeta().GetVersion(), Spec: s.GetSpec()}); err != nil {
			t.Errorf("%s: update: %v", c.service, err)
		}
	}
}

// TestOriginalsOfOthers: the label of an adopted image gives an operator no image that the spec could not name.
func TestOriginalsOfOthers(t *testing.T) {
	t.Parallel()
	_, o, state := fixture.Teams(t)
	sum := func(digit string) string { return "sha256:" + strings.Repeat(digit, 64) }
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		return imagecopies.Keep(tx, rand.Reader, sum("a"), "shop-web:1", "n1")
	}); err != nil {
		t.Fatal(err)
	}
	adopted := func(original string) *api.ServiceSpec {
		spec := fixture.Spec("blog_old", fixture.WithContainer(func(c *api.ContainerSpec) { c.Image = "tools:1@" + sum("0") }))
		spec.Annotations.Labels = map[string]string{labels.AdoptedImage: original}
		return spec
	}
	ctx := fixture.As(t.Context(), "bert")
	_, err := o.CreateService(ctx, &api.CreateServiceRequest{Spec: adopted(sum("a"))})
	fixture.WantStatus(t, err, codes.PermissionDenied, "service blog_old: image tools:1@"+sum("a")+" was built or loaded for a stack…")
	made, err := o.CreateService(ctx, &api.CreateServiceRequest{Spec: adopted(sum("b"))})
	if err != nil {
		t.Fatal(err)
	}
	update := func(original string) error {
		s := state.View().Service(made.GetService().GetId())
		_, err := o.UpdateService(ctx,
			&api.UpdateServiceRequest{ServiceId: s.GetId(), ServiceVersion: s.GetMeta().GetVersion(), Spec: adopted(original)})
		return err
	}
	fixture.WantStatus(t, update(sum("c")), codes.PermissionDenied,
		"service blog_old: user bert may not change the label skep.adopted.image…")
	if err := errors.Join(update(sum("b")), update("")); err != nil {
		t.Errorf("keep the label, then drop it: %v", err)
	}
}

// TestOriginalsThatALabelHides: another label made the originals void at creation, and its removal was not checked.
func TestOriginalsThatALabelHides(t *testing.T) {
	t.Parallel()
	_, o, state := fixture.Teams(t)
	theirs, ctx := "sha256:"+strings.Repeat("a", 64), fixture.As(t.Context(), "bert")
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		return imagecopies.Keep(tx, rand.Reader, theirs, "shop-web:1", "n1")
	}); err != nil {
		t.Fatal(err)
	}
	spec := fixture.Spec("blog_old", fixture.WithContainer(func(c *api.ContainerSpec) { c.Image = "tools:1@sha256:" + strings.Repeat("0", 64) }))
	spec.Annotations.Labels = map[string]string{labels.AdoptedImage: theirs, "com.docker.stack.image": "other:1"}
	made, err := o.CreateService(ctx, &api.CreateServiceRequest{Spec: spec})
	if err != nil {
		t.Fatal(err)
	}
	s, next := made.GetService(), proto.CloneOf(spec)
	delete(next.GetAnnotations().GetLabels(), "com.docker.stack.image")
	_, err = o.UpdateService(ctx, &api.UpdateServiceRequest{ServiceId: s.GetId(), ServiceVersion: s.GetMeta().GetVersion(), Spec: next})
	fixture.WantStatus(t, err, codes.PermissionDenied, "service blog_old: image tools:1@"+theirs+" was built or loaded for a stack…")
}

func TestImageBesideService(t *testing.T) {
	t.Parallel()
	_, _, state := fixture.Teams(t)
	shops := "shop-tools:1@sha256:" + strings.Repeat("a", 64)
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		return imagecopies.Keep(tx, rand.Reader, imagecopies.Digest(shops), "shop-tools:1", "n1")
	}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		user, service, image string
		allowed              bool
	}{{"anna", "shop_web", shops, true}, {"bert", "blog_web", shops, false}, {"bert", "blog_web", "busybox", true}} {
		spec := fixture.Spec(c.service, fixture.WithContainer(func(s *api.ContainerSpec) { s.Image = c.image }))
		if _, err := admission.CheckImage(fixture.As(t.Context(), c.user), state.View(), spec); (err == nil) != c.allowed {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
