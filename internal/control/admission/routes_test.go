package admission_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/control/features/teamadmin"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// routeSwarm is fixture.Teams with HTTPS enabled and an overlay network that all stacks may use.
type routeSwarm struct{ socketSwarm }

func newRouteSwarm(t *testing.T) (s routeSwarm, anna context.Context) {
	t.Helper()
	anna, o, state := fixture.Teams(t)
	s = routeSwarm{socketSwarm{t, o, state}}
	s.store(func(tx *store.Tx) error {
		n := fixture.Overlay("front", "front")
		n.DriverState = nil // as in a plan, and right after its creation
		n.Spec.Annotations.Labels = map[string]string{netspec.SharedLabel: "true"}
		return tx.Create(n)
	})
	s.want(s.create(t.Context(), "wiki_web", routed("wiki.test")), "needs the HTTPS router: an admin can run `skep https enable`")
	s.store(func(tx *store.Tx) error {
		return routes.Settings().Put(tx, rand.Reader, &skepv1.HTTPSSettings{Enabled: true, HttpPort: 8080, HttpsPort: 443})
	})
	return s, anna
}

// routed gives a service routes, the network front, and further labels as keys and values.
func routed(value string, more ...string) func(*api.ServiceSpec) {
	return func(s *api.ServiceSpec) {
		stack, _, _ := strings.Cut(s.GetAnnotations().GetName(), "_")
		s.Annotations.Labels = map[string]string{routes.Label: value, stackname.Label: stack}
		for i := 0; i < len(more); i += 2 {
			s.Annotations.Labels[more[i]] = more[i+1]
		}
		s.Task.Networks = []*api.NetworkAttachmentConfig{{Target: "front"}}
	}
}

func (s routeSwarm) create(ctx context.Context, name string, edits ...func(*api.ServiceSpec)) error {
	_, err := s.ops.CreateService(ctx, &api.CreateServiceRequest{Spec: fixture.Spec(name, edits...)})
	return err
}

func (s routeSwarm) grant(req *skepv1.ChangeGrantsRequest) (*skepv1.PolicyPlan, error) {
	return teamadmin.New(s.state, rand.Reader).ChangeGrants(s.Context(), req)
}

func (s routeSwarm) mustGrant(host, stack string) {
	s.Helper()
	_, err := s.grant(&skepv1.ChangeGrantsRequest{Hosts: []string{host}, Stack: stack})
	s.want(err, "")
}

func (s routeSwarm) wantServed(want string) {
	s.Helper()
	var got []string
	for _, c := range routes.ServedHosts(s.state.View()) {
		got = append(got, c.Host+"="+c.Service)
	}
	if strings.Join(got, " ") != want {
		s.Errorf("served: %v, want %s", got, want)
	}
}

func TestHostBelongsToOneStack(t *testing.T) {
	s, _ := newRouteSwarm(t)
	ctx := t.Context()
	s.want(s.create(ctx, "wiki_bare", fixture.WithLabel(routes.Label, "wiki.test")), "overlay network, and the service has none")
	s.want(s.create(ctx, "wiki_web", routed("wiki.test", routes.RedirectLabel, "www.wiki.test")), "")
	s.want(s.create(ctx, "wiki_api", routed("WIKI.test./api")), "")
	s.want(s.create(ctx, "wiki_two", routed("wiki.test/api/")), "wiki.test/api is in use by service wiki_api")
	s.want(s.create(ctx, "wiki_two", routed("www.wiki.test/a")), "cannot have both routes and a redirect")
	for _, edit := range []func(*api.ServiceSpec){routed("wiki.test/other"), routed("docs.test", routes.RedirectLabel, "Wiki.Test")} {
		err := s.create(ctx, "docs_web", edit)
		if s.want(err, "host wiki.test is in use by another stack"); strings.Contains(fmt.Sprint(err), "wiki_") {
			t.Errorf("the refusal names the other stack: %v", err)
		}
	}
	var won atomic.Int32
	var claims sync.WaitGroup
	for i := range 8 {
		claims.Go(func() {
			if s.create(ctx, fmt.Sprintf("race%d_web", i), routed("race.test")) == nil {
				won.Add(1)
			}
		})
	}
	if claims.Wait(); won.Load() != 1 {
		t.Errorf("%d simultaneous claims of one host succeeded", won.Load())
	}
}

func TestRollbackTakesNoHostBack(t *testing.T) {
	s, anna := newRouteSwarm(t)
	s.mustGrant("*.shop.test", "shop")
	s.store(func(tx *store.Tx) error {
		v := model.Clone(tx.Snapshot().Service("s1"))
		v.PreviousSpec, v.Spec = fixture.Spec("shop_web", routed("a.shop.test")), fixture.Spec("shop_web", routed("b.shop.test"))
		return tx.Update(v)
	})
	s.want(s.create(anna, "shop_new", routed("a.shop.test")), "")
	s.want(s.update(anna, api.UpdateServiceRequest_PREVIOUS), "a.shop.test is in use by service shop_new")
	s.store(func(tx *store.Tx) error { // an automatic rollback is not admitted
		v := model.Clone(tx.Snapshot().Service("s1"))
		v.Spec, v.UpdateStatus = v.GetPreviousSpec(), &api.UpdateStatus{State: api.UpdateStatus_ROLLBACK_STARTED}
		return tx.Update(v)
	})
	s.wantServed("a.shop.test=shop_new")
}

func TestGrants(t *testing.T) {
	s, anna := newRouteSwarm(t)
	s.want(s.create(anna, "shop_www", routed("www.shop.test")), "not granted to stack shop: an admin can run `skep https grant 'www.shop.test' --stack shop`")
	s.mustGrant("*.Shop.test", "shop")
	s.want(s.create(anna, "shop_www", routed("www.shop.test, *.eu.shop.test")), "")
	for _, host := range []string{"shop.test", "myshop.test", "www.shop.test.evil.test"} {
		s.want(s.create(anna, "shop_more", routed(host)), "is not granted to stack shop")
	}
	s.want(s.create(anna, "shop_more", routed("a.shop.test", routes.RedirectLabel, "blog.test")), "blog.test is not granted")
	s.want(s.create(fixture.As(t.Context(), "bert"), "blog_www", routed("free.shop.test")), "granted to another team or stack")
	s.want(s.create(t.Context(), "wiki_web", routed("free.shop.test")), "granted to another team or stack")
	for _, host := range []string{"a.b.shop.test", "*.test"} {
		_, err := s.grant(&skepv1.ChangeGrantsRequest{Hosts: []string{host}, Stack: "blog"})
		s.want(err, "a host can have only one owner")
	}

	// Only a revocation ends a route.
	s.want(s.create(t.Context(), "wiki_web", routed("wiki.test")), "")
	_, err := s.grant(&skepv1.ChangeGrantsRequest{Hosts: []string{"wiki.test"}, Stack: "blog"})
	s.want(err, "service wiki_web would no longer be served at wiki.test")
	team := &skepv1.ChangeTeamRequest{Change: skepv1.ChangeTeamRequest_ADD, Team: &skepv1.Team{Name: "docs", Stacks: []string{"wiki"}}}
	_, err = teamadmin.New(s.state, rand.Reader).ChangeTeam(t.Context(), team)
	s.want(err, "(skep https grant 'wiki.test' --stack wiki)")
	s.mustGrant("wiki.test", "wiki")
	_, err = teamadmin.New(s.state, rand.Reader).ChangeTeam(t.Context(), team)
	s.want(err, "")
	revoke := &skepv1.ChangeGrantsRequest{Hosts: []string{"*.shop.test"}, Revoke: true, DryRun: true}
	if plan, err := s.grant(revoke); err != nil || !strings.Contains(plan.String(), "its route is not served: host www.shop.test") {
		t.Errorf("the plan of a revocation: %v, %v", plan, err)
	}
	s.wantServed("*.eu.shop.test=shop_www wiki.test=wiki_web www.shop.test=shop_www")
	revoke.DryRun = false
	_, err = s.grant(revoke)
	s.want(err, "")
	s.wantServed("wiki.test=wiki_web")
}

func TestRotationKeepsAValidCertificate(t *testing.T) {
	s, _ := newRouteSwarm(t)
	root, key, err := certs.NewLocalRoot(rand.Reader, "swarm", time.Now().AddDate(-2, 0, 0))
	s.want(err, "")
	issued := func(years int) []byte {
		chain, key, err := certs.IssueLocal(rand.Reader, &skepv1.HTTPSKeys{LocalRoot: root, LocalKey: key}, "wiki.test", time.Now().AddDate(years, 0, 0))
		s.want(err, "")
		return append(chain, key...)
	}
	created, err := s.ops.CreateSecret(t.Context(), &api.CreateSecretRequest{
		Spec: &api.SecretSpec{Annotations: &api.Annotations{Name: "wiki_tls"}, Data: issued(0)},
	})
	s.want(err, "")
	s.want(s.create(t.Context(), "wiki_web", routed("wiki.test", routes.CertificateLabel, "tls")), "")
	for years, want := range map[int]string{-1: "the certificate expired on", 1: "is not valid before"} {
		_, err := releases.NewRotation(s.state, rand.Reader).Rotate(t.Context(),
			&skepv1.RotateSecretRequest{SecretId: created.GetSecret().GetId(), Data: issued(years)})
		s.want(err, want)
	}
}

func TestSecretsOfRoutes(t *testing.T) {
	s, anna := newRouteSwarm(t)
	s.mustGrant("shop.test", "shop")
	line := func(name string) []byte { return []byte(name + ":$2y$05$" + strings.Repeat("a", 53)) }
	created, err := s.ops.CreateSecret(anna, &api.CreateSecretRequest{
		Spec: &api.SecretSpec{Annotations: &api.Annotations{Name: "shop_users"}, Data: line("anna")},
	})
	s.want(err, "")
	for label, want := range map[[2]string]string{
		{routes.UsersLabel, "blog_key"}:       "its stack has no secret blog_key",
		{routes.UsersLabel, "missing"}:        "`skep secret create shop_missing FILE`",
		{routes.UsersLabel, "key"}:            "secret shop_key: line 1 is not NAME:HASH",
		{routes.CertificateLabel, "shop_key"}: "label skep.https.certificate: secret shop_key: ",
	} {
		s.want(s.update(anna, api.UpdateServiceRequest_NONE, routed("shop.test", label[0], label[1])), want)
	}
	s.want(s.update(anna, api.UpdateServiceRequest_NONE, routed("shop.test", routes.UsersLabel, "users")), "")
	id, rotation := created.GetSecret().GetId(), releases.NewRotation(s.state, rand.Reader)
	_, err = s.ops.RemoveSecret(anna, &api.RemoveSecretRequest{SecretId: id})
	s.want(err, "secret 'shop_users' is in use by the following service: shop_web")
	_, err = rotation.Rotate(anna, &skepv1.RotateSecretRequest{SecretId: id, Data: []byte("bert:plain")})
	s.want(err, "line 1 is not NAME:HASH")
	_, err = rotation.Rotate(anna, &skepv1.RotateSecretRequest{SecretId: id, Data: line("bert")})
	s.want(err, "")
	if users := routes.Sites(s.state.View())[0].Passwords; len(users) != 1 || users["bert"] == "" {
		t.Errorf("after the rotation, the users are %v", users)
	}
}

func TestNameOfWebUICannotBeGranted(t *testing.T) {
	s, _ := newRouteSwarm(t)
	s.store(func(tx *store.Tx) error {
		settings := routes.Settings().Get(tx.Snapshot())
		settings.Ui = &skepv1.UISettings{Host: "admin.shop.test"}
		return routes.Settings().Put(tx, rand.Reader, settings)
	})
	_, err := s.grant(&skepv1.ChangeGrantsRequest{Hosts: []string{"Admin.shop.test"}, Stack: "shop"})
	s.want(err, "host admin.shop.test is the name of the web UI")
	s.mustGrant("*.shop.test", "shop") // its other names can be used
}
