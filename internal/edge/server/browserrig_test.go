package server_test

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"io"
	"log/slog"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/oauth2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/server"
	"github.com/skep-dev/skep/internal/sim/fakeidp"
)

const (
	uiName   = "https://admin.example.test"
	overview = "/skep/v1/ui/overview"
)

// namedUI is a swarm whose two managers serve the web UI at a name, with the provider corp. Instead of a page, they
// respond with the caller's name and role.
type namedUI struct {
	*testing.T

	d      *daemon
	api    *server.API
	people skepv1.PeopleClient
	idp    *fakeidp.Provider
	// atName has the handler of each manager.
	atName []http.Handler
	// elapsed is added to the managers' clocks.
	elapsed atomic.Int64
	// codes has the token for each code that the provider has issued, by code and PKCE challenge.
	codes sync.Map
	// page replaces the response to a valid session.
	page http.HandlerFunc
}

func newNamedUI(t *testing.T) *namedUI {
	t.Helper()
	b, _, _ := withPages(t)
	u := &namedUI{T: t, d: b.daemon, people: skepv1.NewPeopleClient(b.daemon.conn), idp: fakeidp.New(t)}
	u.api = newAPI(u.d, server.APIConfig{})
	u.idp.Mux.HandleFunc("/token", func(w http.ResponseWriter, r *http.Request) {
		token, isValid := u.codes.LoadAndDelete(r.FormValue("code") + oauth2.S256ChallengeFromVerifier(r.FormValue("code_verifier")))
		if !isValid || r.FormValue("redirect_uri") != uiName+"/callback/127.0.0.1" {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusBadRequest)
			u.idp.Respond(w, map[string]any{"error": "invalid_grant"})
			return
		}
		u.idp.Respond(w, map[string]any{"access_token": "x", "token_type": "Bearer", "id_token": token})
	})
	for name, client := range map[string]string{"corp": "skep", "jobs": ""} {
		must[*skepv1.ProviderInfo](t)(u.people.AddProvider(t.Context(), &skepv1.AddProviderRequest{Provider: u.idp.Spec(name, client)}))
	}
	u.serve(&skepv1.UISettings{Host: "admin.example.test"})
	u.addUser("devs", "operator", "groups=shop")
	var group sync.WaitGroup
	t.Cleanup(group.Wait)
	for range 2 {
		s := server.New(server.Config{
			Log: slog.New(slog.DiscardHandler), Now: func() time.Time { return time.Now().Add(time.Duration(u.elapsed.Load())) },
		})
		group.Go(func() { s.FollowUsers(t.Context(), u.d.state, "192.0.2.1", "") })
		u.atName = append(u.atName, s.PublicHandler(u.d, http.HandlerFunc(u.respond)))
		for c := u.newClient(len(u.atName) - 1); c.get(uiName+"/").Code != http.StatusOK; {
			time.Sleep(time.Millisecond)
		}
	}
	return u
}

func (u *namedUI) respond(w http.ResponseWriter, r *http.Request) {
	if u.page != nil {
		u.page(w, r)
		return
	}
	r.Method, r.URL.Path = http.MethodGet, "/skep/v1/whoami"
	w.Header().Set("Seen-Cookie", r.Header.Get("Cookie"))
	u.api.ServeHTTP(w, r)
}

func (u *namedUI) serve(ui *skepv1.UISettings, trustedProxies ...string) {
	u.Helper()
	_, err := u.d.state.Update(u.Context(), func(tx *store.Tx) error {
		return routes.Settings().Put(tx, rand.Reader, &skepv1.HTTPSSettings{Enabled: true, HttpsPort: 443, Ui: ui, TrustedProxies: trustedProxies})
	})
	if err != nil {
		u.Fatal(err)
	}
}

func (u *namedUI) addUser(name, role, claim string) {
	u.Helper()
	must[*skepv1.UserCertificateResponse](u.T)(u.people.AddUser(u.Context(), &skepv1.AddUserRequest{
		Name: name, Role: role, Certificate: &skepv1.CertificateRequest{Host: "192.0.2.1"},
		Sso: &skepv1.SignInRule{Provider: "corp", Claims: []string{claim}},
	}))
}

// addLink returns the form that opens a new link.
func (u *namedUI) addLink(name, role string) url.Values {
	u.Helper()
	code := users.LinkText(name, rand.Text())
	must[*skepv1.UserCertificateResponse](u.T)(u.people.AddUser(u.Context(), &skepv1.AddUserRequest{
		Name: name, Role: role, Certificate: &skepv1.CertificateRequest{Link: users.LinkDigest(code), Life: durationpb.New(720 * time.Hour)},
	}))
	return url.Values{"code": {code}}
}

// uiClient is a browser with its own cookies, which does not follow redirects.
type uiClient struct {
	*namedUI

	manager int
	from    string
	jar     http.CookieJar
}

func (u *namedUI) newClient(manager int) *uiClient {
	return &uiClient{namedUI: u, manager: manager, from: "198.51.100.7:4711", jar: must[*cookiejar.Jar](u.T)(cookiejar.New(nil))}
}

// response is that of a gate.
type response struct {
	*httptest.ResponseRecorder

	t *testing.T
}

func (r response) want(status int, texts ...string) response {
	r.t.Helper()
	for _, text := range append(texts, "") {
		if r.Code != status || !strings.Contains(r.Body.String()+r.Header().Get("Location"), text) {
			_, main, _ := strings.Cut(r.Body.String(), "<main>")
			r.t.Fatalf("got %d %s%.600s, want %d %q", r.Code, r.Header().Get("Location"), main+r.Body.String(), status, text)
		}
	}
	return r
}

func (c *uiClient) do(ctx context.Context, method, target string, body io.Reader, header ...string) response {
	r := httptest.NewRequestWithContext(ctx, method, target, body)
	r.RemoteAddr, r.TLS = c.from, new(tls.ConnectionState)
	r.Header.Set("Accept", "text/html")
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	for _, cookie := range c.jar.Cookies(must[*url.URL](c.T)(url.Parse(uiName))) {
		r.AddCookie(cookie)
	}
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	c.atName[c.manager].ServeHTTP(w, r)
	c.jar.SetCookies(must[*url.URL](c.T)(url.Parse(uiName)), w.Result().Cookies())
	return response{w, c.T}
}

func (c *uiClient) get(target string, header ...string) response {
	return c.do(c.Context(), http.MethodGet, target, nil, header...)
}

func (c *uiClient) post(target string, form url.Values, header ...string) response {
	return c.do(c.Context(), http.MethodPost, target, strings.NewReader(form.Encode()), header...)
}

// visitProvider begins a sign-in, and returns the URL to which the provider sends a person with some claims.
func (c *uiClient) visitProvider(path string, claims fakeidp.Claims) string {
	c.Helper()
	location := c.get(uiName+path).want(http.StatusSeeOther, c.idp.Issuer+"/auth?").Header().Get("Location")
	asked, code := must[*url.URL](c.T)(url.Parse(location)).Query(), rand.Text()
	c.codes.Store(code+asked.Get("code_challenge"), c.idp.Sign(fakeidp.Person(asked.Get("nonce")).With(claims)))
	return asked.Get("redirect_uri") + "?" + url.Values{"code": {code}, "state": {asked.Get("state")}}.Encode()
}

func (c *uiClient) signIn(claims fakeidp.Claims) response {
	c.Helper()
	return c.get(c.visitProvider("/signin/corp", claims))
}
