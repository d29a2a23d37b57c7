package security

import (
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestSignInWithDex follows docs/operate/sso-github.md with Dex and a mock of GitHub, and replaces the client secret.
func TestSignInWithDex(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newSignInShell(t, 1)
	dexHost := s.host.Addr.String() + ":8443"
	s.host.WriteCertificate(t, s.dir)
	s.write("dex.yaml", strings.NewReplacer(
		"/callback/dex.example.com", "/callback/"+s.host.Addr.String(), "dex.example.com", dexHost, "0.0.0.0:443", dexHost,
		"      orgs:", "      hostName: "+s.startGitHub()+"\n      rootCA: github.pem\n      orgs:",
	).Replace(gitHubManual(t, "yaml")))
	s.run("cat cert.pem github.pem >roots.pem; echo first >secret.txt")
	s.write("xdg-open", "#!/bin/sh\ncurl -sSL --cacert roots.pem -b \"account=$(cat account)\" \"$1\" >page")
	stopDex := s.startDex(dexHost, "first")

	commands := strings.Replace(gitHubManual(t, "sh"), "dex.example.com", dexHost+" --ca-file cert.pem", 1)
	if out := s.admin(commands, "http://127.0.0.1:8250/callback/"); strings.Contains(out, "scope groups, and may refuse") {
		t.Error("Dex does not list the scope")
	}
	const login, alice = "DISPLAY=test skep login devs.login", "You are user devs (alice@example.com)"
	s.write("account", "bob")
	s.run("! "+login, `the token's claim groups is "acme:blog"`)
	s.write("account", "alice")
	s.run(login, alice)

	stopDex()
	s.startDex(dexHost, "second")
	s.run("! "+login, "invalid_client", "`skep sso rotate dex --client-secret-file FILE`")
	s.admin("! echo typo | skep sso rotate dex --client-secret-file -")
	s.admin("echo second | skep sso rotate dex --client-secret-file -")
	s.run("DOCKER_CONTEXT=devs skep whoami", "devs")
	s.run(login, alice)
}

// gitHubManual returns the block of a language in the page.
func gitHubManual(t *testing.T, language string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/operate/sso-github.md")
	block := regexp.MustCompile("(?s)```" + language + "\n(.*?)\n```").FindSubmatch(page)
	if block == nil {
		t.Fatalf("the page has no %s: %v", language, err)
	}
	return string(block[1])
}

func (s *signInShell) startDex(host, clientSecret string) (stop func()) {
	stop = s.host.Start(s.t, "Dex", "env", "-C", s.dir, "GITHUB_CLIENT_ID=app", "GITHUB_CLIENT_SECRET=app-secret",
		"SKEP_CLIENT_SECRET="+clientSecret, filepath.Join(filepath.Dir(harness.SkepBinary(s.t)), "dex"), "serve", "dex.yaml")
	s.eventually("curl -fsS --cacert cert.pem https://" + host + "/keys")
	return stop
}

// startGitHub serves the paths of GitHub Enterprise Server, and returns its host. Its CA is the file github.pem. The
// cookie account names the person, and is also the code and the access token.
func (s *signInShell) startGitHub() string {
	teams, mux := map[string]string{"alice": "shop", "bob": "blog"}, http.NewServeMux()
	mux.HandleFunc("/login/oauth/authorize", func(w http.ResponseWriter, r *http.Request) {
		query := url.Values{"code": {strings.TrimPrefix(r.Header.Get("Cookie"), "account=")}, "state": {r.FormValue("state")}}
		http.Redirect(w, r, r.FormValue("redirect_uri")+"?"+query.Encode(), http.StatusFound)
	})
	mux.HandleFunc("/api/v3/orgs/acme/members/", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		account := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(map[string]any{
			"/login/oauth/access_token": map[string]any{"access_token": r.FormValue("code"), "token_type": "bearer"},
			"/api/v3/user":              map[string]any{"login": account, "id": len(account), "email": account + "@example.com"},
			"/api/v3/user/teams": []map[string]any{
				{"name": "The team", "slug": teams[account], "organization": map[string]any{"login": "acme"}},
			},
		}[r.URL.Path])
	})
	server := (&harness.Forge{Host: s.host}).Listen(s.t, mux.ServeHTTP)
	server.TLS = s.host.Certificate(s.t)
	server.StartTLS()
	s.write("github.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	return server.Listener.Addr().String()
}
