package https

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"html"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// startProvider starts a minimal OpenID Connect provider on the LAN, and returns its issuer. Its page has a button for
// each account, and the code that it issues is the account's address.
func startProvider(t *testing.T, lan *harness.ExternalHost) string {
	t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	harness.Run(t, "nsenter", "--net="+lan.NetNS, "ip", "link", "set", "lo", "up")
	var listener net.Listener
	if err := harness.InNetNS(lan.NetNS, func() (err error) {
		listener, err = net.Listen("tcp", lan.Addr.String()+":0")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	issuer, encode, mux := "http://"+listener.Addr().String(), base64.RawURLEncoding.EncodeToString, http.NewServeMux()
	mux.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"issuer": %q, "authorization_endpoint": "%[1]s/authorize", "token_endpoint": "%[1]s/token", "jwks_uri": "%[1]s/keys"}`, issuer)
	})
	mux.HandleFunc("/keys", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"keys": [{"kty": "RSA", "e": "AQAB", "n": %q}]}`, encode(key.N.Bytes()))
	})
	mux.HandleFunc("/authorize", func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("code_challenge_method") != "S256" { // as Gitea does
			http.Error(w, "PKCE is required", http.StatusBadRequest)
			return
		}
		fmt.Fprintf(w, `<h1>Choose an account</h1><form action="%s"><input type="hidden" name="state" value="%s">
			<button id="employee" name="code" value="anna@example.test">Anna</button>
			<button id="outsider" name="code" value="otto@other.test">Otto</button></form>`,
			html.EscapeString(r.FormValue("redirect_uri")), html.EscapeString(r.FormValue("state")))
	})
	mux.HandleFunc("/token", func(w http.ResponseWriter, r *http.Request) {
		claims := fmt.Appendf(nil, `{"iss": %q, "aud": "routes", "exp": %d, "sub": %q, "email": %[3]q, "email_verified": true}`,
			issuer, time.Now().Add(time.Hour).Unix(), r.FormValue("code"))
		token := encode([]byte(`{"alg": "RS256"}`)) + "." + encode(claims)
		digest := sha256.Sum256([]byte(token))
		signature, err := rsa.SignPKCS1v15(nil, key, crypto.SHA256, digest[:])
		if err != nil {
			t.Error(err)
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"access_token": "a", "token_type": "Bearer", "expires_in": 3600, "id_token": "%s.%s"}`, token, encode(signature))
	})
	server := &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
	go server.Serve(listener)
	t.Cleanup(func() { _ = server.Close() })
	return issuer
}
