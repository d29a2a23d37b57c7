package httpsadmin

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func routingManager() *api.Node {
	n := fixture.Node("n1", api.NodeRole_MANAGER, api.NodeStatus_READY)
	n.Status.Addr, n.Description.Engine = "192.0.2.1", &api.EngineDescription{Labels: map[string]string{routespec.RouterLabel: "true"}}
	return n
}

func serve(t *testing.T, h *Server, host string, allow ...string) (*skepv1.ServeUIResponse, error) {
	t.Helper()
	return h.ServeUI(t.Context(), &skepv1.ServeUIRequest{Ui: &skepv1.UISettings{Host: host, Allow: allow}})
}

func TestServeUI(t *testing.T) {
	h, _, state := newServer(t, routingManager())
	wantProblem := func(text string) {
		t.Helper()
		if got := strings.Join(health.Evaluate(health.Input{State: state.View()}, time.Now()).GetProblems(), "\n"); !strings.Contains(got, text) {
			t.Errorf("the problems are %q, want %q", got, text)
		}
	}
	_, err := serve(t, h, "admin.test")
	wantError(t, err, codes.FailedPrecondition, "skep https enable")
	enable(t, h, &request{Constraints: list("node.role==worker")})
	_, err = serve(t, h, "admin.test")
	wantError(t, err, codes.FailedPrecondition, "no manager that has the router matches node.role==worker")
	enable(t, h, &request{Constraints: list(), HttpsPort: new(uint32(8443))})
	for host, want := range map[string]string{"": "missing", "*.a.test": "wildcard", "192.0.2.1": "IP address", "https://a.test": "not a host"} {
		_, err = serve(t, h, host)
		wantError(t, err, codes.InvalidArgument, want)
	}
	_, err = serve(t, h, "admin.test", "office")
	wantError(t, err, codes.InvalidArgument, "--allow")

	resp, err := serve(t, h, "Admin.Test.", "10.1.2.3/8")
	if err != nil || resp.GetUrl() != "https://admin.test:8443" || resp.GetUi().GetAllow()[0] != "10.0.0.0/8" || resp.GetCaa() != "" ||
		!slices.Equal(resp.GetAddresses(), []string{"192.0.2.1"}) || resp.GetCertificate().GetSource() != certs.Local {
		t.Fatalf("got %v, %v", resp, err)
	}
	if root, _ := users.Authority(state.View()); root == nil {
		t.Error("the swarm has no CA for users")
	}
	if got := health.Routes(health.Input{State: state.View()}, time.Now()).GetRoutes(); len(got) != 1 || got[0].GetReady() != 1 {
		t.Errorf("the routes are %v", got)
	}

	if w := enable(t, h, &request{Constraints: list("node.role==worker")}).GetWarnings(); !strings.Contains(strings.Join(w, ""), "web UI") {
		t.Errorf("without a routing manager, the warnings are %q", w)
	}
	wantProblem("the web UI at admin.test is offline: no manager")
	_, err = h.DisableHTTPS(t.Context(), new(skepv1.DisableHTTPSRequest))
	wantError(t, err, codes.FailedPrecondition, "skep ui serve --off")
	if _, err := h.DisableHTTPS(t.Context(), &skepv1.DisableHTTPSRequest{Force: true}); err != nil {
		t.Fatal(err)
	}
	if host := routes.UIHost(state.View()); host != "" {
		t.Errorf("without HTTPS, the web UI has the name %s", host)
	}
	if resp, err := h.ServeUI(t.Context(), new(skepv1.ServeUIRequest)); err != nil || resp.GetUi() != nil {
		t.Errorf("turning it off gives %v, %v", resp, err)
	}
}

// No service can have the name of the web UI, or a certificate for it, whichever comes first.
func TestUINameIsReserved(t *testing.T) {
	const name, deeper = "admin.corp.test", "admin.skep.corp.test"
	key, _ := pki.NewKey(rand.Reader)
	template := &x509.Certificate{DNSNames: []string{"*.corp.test"}, NotAfter: time.Now().Add(time.Hour)}
	der, _ := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	encoded, _ := pki.EncodeKey(key)
	bundle := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), encoded...)
	for what, c := range map[string]struct{ route, label, value, want string }{
		"a route":       {name, "", "", "choose another name"},
		"a path":        {name + "/api", "", "", "choose another name"},
		"a redirect":    {"shop.corp.test", routes.RedirectLabel, name, "choose another name"},
		"a wildcard":    {"*.corp.test", "", "", deeper},
		"a certificate": {"shop.corp.test", routes.CertificateLabel, "tls", deeper},
	} {
		t.Run(what, func(t *testing.T) {
			secret := &api.Secret{Id: "tls", Spec: &api.SecretSpec{Annotations: &api.Annotations{Name: "tls"}, Data: bundle}}
			h, o, state := newServer(t, routingManager(), secret)
			enable(t, h, new(request))
			service := routed("web", c.route)
			if c.label != "" {
				service.Spec.Annotations.Labels[c.label] = c.value
			}
			wantRefusal := func(_ any, err error) {
				t.Helper()
				if err == nil || !strings.Contains(err.Error(), c.want) {
					t.Fatalf("got %v, want %q", err, c.want)
				}
			}
			must := func(_ any, err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			must(serve(t, h, name))
			wantRefusal(o.CreateService(t.Context(), &api.CreateServiceRequest{Spec: service.GetSpec()}))

			// An automatic rollback is not admitted.
			must(state.Update(t.Context(), func(tx *store.Tx) error { return tx.Create(service) }))
			for _, host := range routes.ServedHosts(state.View()) {
				served := certs.Served(state.View(), []routes.ServedHost{host})
				if !host.UI && (host.Host != "shop.corp.test" || len(served) > 0) {
					t.Errorf("routers serve %s with %d certificates", host.Host, len(served))
				}
			}
			must(serve(t, h, deeper))
			wantRefusal(serve(t, h, name))
		})
	}
}

func TestFormerWildcardIsRefused(t *testing.T) {
	h, _, state := newServer(t, routingManager())
	enable(t, h, new(request))
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		issued := &skepv1.HostCertificate_Issued{NotAfter: timestamppb.New(tx.Now().Add(time.Hour))}
		return certs.Records().Put(tx, rand.Reader, "*.corp.test", &skepv1.HostCertificate{Current: issued})
	}); err != nil {
		t.Fatal(err)
	}
	_, err := serve(t, h, "admin.corp.test")
	wantError(t, err, codes.FailedPrecondition, "such as admin.skep.corp.test")
	if _, err := serve(t, h, "admin.skep.corp.test"); err != nil {
		t.Error(err)
	}
}

func TestServeUIWarnsOfPublishedPorts(t *testing.T) {
	h, _, _ := newServer(t, routingManager(), fixture.Service("p", "proxy", fixture.WithPorts(fixture.Port(api.PortConfig_HOST, 443, 443))))
	enable(t, h, &request{HttpsPort: new(uint32(8443))})
	resp, err := serve(t, h, "admin.test")
	if w := resp.GetWarnings(); len(w) != 1 || !strings.Contains(w[0], "port 443/tcp is published by service proxy") {
		t.Errorf("got %q, %v", w, err)
	}
}

func TestSessionsEndWithTheName(t *testing.T) {
	for what, c := range map[string]struct {
		groups int // each has 200 sessions
		change func(*Server) (*skepv1.ServeUIResponse, error)
	}{
		"rename": {1, func(h *Server) (*skepv1.ServeUIResponse, error) { return serve(t, h, "other.test") }},
		"off": {25, func(h *Server) (*skepv1.ServeUIResponse, error) {
			return h.ServeUI(t.Context(), new(skepv1.ServeUIRequest))
		}},
		"disable": {1, func(h *Server) (*skepv1.ServeUIResponse, error) {
			_, err := h.DisableHTTPS(t.Context(), &skepv1.DisableHTTPSRequest{Force: true})
			return nil, err
		}},
	} {
		h, _, state := newServer(t, routingManager())
		enable(t, h, new(request))
		ends := timestamppb.New(time.Now().Add(time.Hour))
		put := func(u *skepv1.User, sessions int) {
			if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
				err := users.Put(tx, rand.Reader, u)
				for i := range sessions {
					d := users.LinkDigest(fmt.Sprint(i))
					err = errors.Join(err, users.Sessions().Put(tx, rand.Reader, users.SessionKey(u.GetSessionEpoch(), d), &skepv1.SignInSession{
						Epoch: u.GetSessionEpoch(), Digest: d, SubjectDigest: d, TokenDigest: d, Identity: d, Ends: ends, Browser: i > 0,
					}))
				}
				return err
			}); err != nil {
				t.Fatal(err)
			}
		}
		for i := range c.groups {
			put(&skepv1.User{Name: fmt.Sprint("group", i), Sso: new(skepv1.SignInRule), SessionEpoch: fmt.Sprint("epoch", i)}, 201)
		}
		for name, link := range map[string]*skepv1.UserCertificate{
			"opened": {Digest: "d", Public: true}, "unopened": {}, "named": {Host: "Admin.test"},
			"kept-opened": {Digest: "d"}, "kept-unopened": {Host: "m1.test"},
		} {
			link.Link, link.Ends = "code", ends
			put(&skepv1.User{Name: name, Certificates: []*skepv1.UserCertificate{link}}, 0)
		}
		for _, allow := range []string{"10.0.0.0/8", "192.0.2.0/24"} {
			if resp, err := serve(t, h, "admin.test", allow); err != nil || len(resp.GetWarnings()) > 0 {
				t.Fatalf("without a former name, got %v, %v", resp, err)
			}
		}

		resp, err := c.change(h)
		got := strings.Join(resp.GetWarnings(), "\n")
		hasCounts := strings.Contains(got, fmt.Sprintf("have ended (%d)", 200*c.groups)) && strings.Contains(got, "were revoked (3)")
		if err != nil || resp != nil && !hasCounts {
			t.Errorf("%s: got %q, %v", what, got, err)
		}
		s := state.View()
		var links []string
		for _, u := range users.Users(s) {
			if users.LinkOf(u) != nil {
				links = append(links, u.GetName())
			}
			active := signin.Active(s, u, time.Now())
			if slices.ContainsFunc(active, (*skepv1.SignInSession).GetBrowser) || u.GetName() == "group0" && len(active) != 1 {
				t.Errorf("%s: %s has %d sessions", what, u.GetName(), len(active))
			}
		}
		if slices.Sort(links); !slices.Equal(links, []string{"kept-opened", "kept-unopened"}) {
			t.Errorf("%s: the links are %v", what, links)
		}
	}
}
