// Package fakeidp is an OpenID Connect provider for tests. It signs any claims, and serves its keys and the token endpoint
// of GitHub Actions. A Provider is safe for concurrent use.
package fakeidp

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/go-jose/go-jose/v4"

	"github.com/skep-dev/skep/api/skepv1"
)

// The values of ACTIONS_ID_TOKEN_REQUEST_URL, after the issuer, and of ACTIONS_ID_TOKEN_REQUEST_TOKEN.
const (
	GitHubPath   = "/actions?api-version=2.0"
	GitHubBearer = "runner"
)

// Provider is a running provider.
type Provider struct {
	Issuer string
	// CA is the certificate of its server, in PEM.
	CA []byte
	// Mux takes further routes, such as /token.
	Mux *http.ServeMux
	// Down makes it answer with an error page, and Requests counts all requests.
	Down     atomic.Bool
	Requests atomic.Int64
	// HasUserInfo adds the endpoint /userinfo to its configuration. The test serves it.
	HasUserInfo atomic.Bool

	t   *testing.T
	key atomic.Pointer[jose.JSONWebKey]
}

// New starts a provider on loopback, until the test ends.
func New(t *testing.T) *Provider {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return Serve(t, l, nil)
}

// Serve is New for a listener, and a configuration with a certificate for its address.
func Serve(t *testing.T, l net.Listener, config *tls.Config) *Provider {
	t.Helper()
	p := &Provider{Issuer: "https://" + l.Addr().String(), Mux: http.NewServeMux(), t: t}
	p.Rotate()
	p.Mux.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		config := map[string]any{
			"issuer": p.Issuer, "jwks_uri": p.Issuer + "/keys", "authorization_endpoint": p.Issuer + "/auth", "token_endpoint": p.Issuer + "/token",
			"id_token_signing_alg_values_supported": []string{"ES256", "HS256", "none"},
		}
		if p.HasUserInfo.Load() {
			config["userinfo_endpoint"] = p.Issuer + "/userinfo"
		}
		p.Respond(w, config)
	})
	p.Mux.HandleFunc("/keys", func(w http.ResponseWriter, _ *http.Request) {
		p.Respond(w, jose.JSONWebKeySet{Keys: []jose.JSONWebKey{p.key.Load().Public()}})
	})
	p.Mux.HandleFunc("/actions", func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer "+GitHubBearer || !r.URL.Query().Has("api-version") {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		p.Respond(w, map[string]string{"value": p.Sign(GitHub(r.URL.Query().Get("audience")))})
	})
	server := &httptest.Server{Listener: l, TLS: config, Config: &http.Server{Handler: p}} //nolint:gosec // only tests connect
	server.StartTLS()
	t.Cleanup(server.Close)
	p.CA = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	return p
}

// ServeHTTP implements [http.Handler].
func (p *Provider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.Requests.Add(1)
	if p.Down.Load() {
		http.Error(w, "internal error page", http.StatusBadGateway)
		return
	}
	p.Mux.ServeHTTP(w, r)
}

// Respond writes a JSON response.
func (p *Provider) Respond(w http.ResponseWriter, body any) {
	w.Header().Set("Content-Type", "application/json")
	p.check(json.NewEncoder(w).Encode(body))
}

// Spec returns the provider's record. The client ID is empty for jobs.
func (p *Provider) Spec(name, clientID string) *skepv1.IdentityProvider {
	return &skepv1.IdentityProvider{Name: name, Issuer: p.Issuer, ClientId: clientID, Ca: p.CA}
}

// Rotate replaces the signing key, and withdraws the previous one.
func (p *Provider) Rotate() {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	p.check(err)
	p.key.Store(&jose.JSONWebKey{Key: key, KeyID: rand.Text()})
}

// Sign returns a token with the claims, and with the provider's issuer unless they have one.
func (p *Provider) Sign(claims Claims) string {
	return p.SignWith(jose.SigningKey{Algorithm: jose.ES256, Key: p.key.Load()}, claims)
}

// SignWith is Sign with another key.
func (p *Provider) SignWith(key jose.SigningKey, claims Claims) string {
	payload, err := json.Marshal(Claims{"iss": p.Issuer}.With(claims))
	p.check(err)
	signer, err := jose.NewSigner(key, nil)
	p.check(err)
	signed, err := signer.Sign(payload)
	p.check(err)
	token, err := signed.CompactSerialize()
	p.check(err)
	return token
}

func (p *Provider) check(err error) {
	if err != nil {
		p.t.Errorf("the provider: %v", err)
	}
}
