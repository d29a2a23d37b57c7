package ui

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

const (
	uiOrigin = "https://" + uiHost
	uiPages  = uiOrigin + "/skep/v1/ui/"
)

// TestSignInAtName has a team use the web UI at its name, with Gitea, oidc-provider and links, as the manual describes.
func TestSignInAtName(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newNamedSwarm(t, 3)
	gitea := s.host.NewGitea(t)
	gitea.AddAccount(t, "mallory")
	gitea.Post(t, "/orgs", `{"username": "shop"}`)
	app := gitea.Post(t, "/user/applications/oauth2",
		fmt.Sprintf(`{"name": "Skep", "confidential_client": true, "redirect_uris": ["%s/callback/%s"]}`, uiOrigin, s.host.Addr))
	s.Replacer = strings.NewReplacer("example.com", "example.test", "https://git.example.com", gitea.URL+" --ca-file "+gitea.CAFile,
		"CLIENT_ID", fmt.Sprint(app["client_id"], " --scope groups"))
	s.Sh(t, fmt.Sprintf(`echo %s >secret.txt; echo 'services: {web: {image: %s, command: pause}}' >compose.yaml; skep deploy -d --name shop`,
		app["client_secret"], testimage.V1))
	const manual = "docs/operate/web-ui.md"
	s.Sh(t, s.Commands(t, manual, "Serving it at a name"))
	if out := s.Sh(t, s.Commands(t, manual, "Signing in with a provider")); !strings.Contains(out, uiOrigin+"/callback/") {
		t.Error("skep sso add does not print the redirect URI")
	}

	laptop, _ := s.openBrowser(t, t.TempDir())
	harness.Eventually(t, time.Minute, "the name is served", func() error { return chromedp.Do(laptop.ctx, chromedp.Navigate(uiOrigin)) })
	laptop.shows(t, time.Minute, "Sign in with forge")
	laptop.inspect(t, "signin", smallAndLarge...)
	laptop.open(t, uiPages+"stack?name=shop", "Sign in with forge")
	laptop.signInAtGitea(t, "alice", "shop_web", "alice@example.com", "Role: operator", "Live")

	t.Run("outsider", func(t *testing.T) {
		outsider, _ := s.openBrowser(t, t.TempDir())
		outsider.open(t, uiOrigin, "Sign in with forge")
		outsider.signInAtGitea(t, "mallory", "no user of this swarm matches your account", "mallory@example.com")
		outsider.inspect(t, "signin-refused", smallAndLarge...)
	})
	t.Run("links", func(t *testing.T) { browseLinks(t, s, manual) })
	t.Run("sibling", func(t *testing.T) { browseSibling(t, s, laptop) })
	t.Run("admin", func(t *testing.T) { browseAsAdmin(t, s) })

	t.Log("A second device signs in, and both outlive the manager that they are connected to.")
	phone, _ := s.openBrowser(t, t.TempDir())
	phone.open(t, uiOrigin, "Sign in with forge")
	phone.choose(t, "Sign in with forge")
	phone.enterPassword(t, "alice")
	phone.shows(t, time.Minute, "Role: operator", "Live")
	laptop.open(t, uiPages+"overview", "Live")
	s.Sh(t, "skep audit ls --all | grep 'sign in' | grep alice@example.com")
	// As on the Internet, packets vanish. After `skep dev cut`, Chromium would notice that a link has gone down.
	s.Dev(t, "exec", "m1", "--", "nft", "table inet lost { chain in { type filter hook prerouting priority -400; policy drop; }; "+
		"chain out { type filter hook postrouting priority -400; policy drop; }; }")
	lost := time.Now()
	for _, device := range []*tab{laptop, phone} {
		device.shows(t, 5*time.Minute, "2 of 3 managers reachable", "Live")
	}
	t.Logf("both pages are live again %s after the loss", time.Since(lost).Round(time.Second))
	phone.choose(t, "Sign out", "You have signed out")
	phone.inspect(t, "signed-out", smallAndLarge...)
	phone.choose(t, "Sign in with forge", "Role: operator", "Live")

	t.Log("A revocation ends the open pages.")
	if out, err := s.Skep(t, "m2", "user", "renew", "devs", "--revoke"); err != nil {
		t.Fatal(err, out)
	}
	for _, device := range []*tab{laptop, phone} {
		device.shows(t, 10*time.Second, "Your session ended", "Reload the page to sign in")
	}
	laptop.open(t, uiPages+"services", "Your session has expired, or was revoked", "Sign in with forge")
}

func (p *tab) enterPassword(t *testing.T, account string) {
	t.Helper()
	p.shows(t, time.Minute, "Password")
	const submit = `((name, password) => {
		name.value = %q;
		password.value = %q;
		password.form.requestSubmit();
		return true;
	})(document.getElementById('user_name'), document.getElementById('password'))`
	js[bool](t, p, fmt.Sprintf(submit, account, harness.GiteaPassword))
}

// signInAtGitea signs an account in for its first time, and waits for some texts.
func (p *tab) signInAtGitea(t *testing.T, account string, texts ...string) {
	t.Helper()
	p.choose(t, "Sign in with forge")
	p.enterPassword(t, account)
	p.choose(t, "Authorize Application", texts...)
}

// browseLinks closes the browser of a link, and opens the link on a second device.
func browseLinks(t *testing.T, s *namedSwarm, manual string) {
	t.Helper()
	link, profile := s.addLink(t, strings.TrimPrefix(s.Commands(t, manual, "Signing in with a link"), "skep ui link add ")), t.TempDir()
	first, quit := s.openBrowser(t, profile)
	first.open(t, link, "Role: viewer", "Live")
	quit()
	first, _ = s.openBrowser(t, profile)
	first.open(t, uiOrigin, "Role: viewer", "Live")

	second, _ := s.openBrowser(t, t.TempDir())
	second.open(t, link, "This link is in use")
	second.inspect(t, "link-in-use", smallAndLarge...)
	first.open(t, uiPages+"services", "shop_web", "Live")
	second.choose(t, "Revoke the link", "The link is revoked")
	second.inspect(t, "link-revoked", smallAndLarge...)
	first.shows(t, 10*time.Second, "Your session ended")
	second.open(t, link, "This link does not work")
	second.inspect(t, "link-invalid", smallAndLarge...)
	second.open(t, s.addLink(t, "carol"), "carol", "Live") // which only changes the fragment
	second.open(t, s.addLink(t, "dave"), "This browser is signed in as carol")
	second.inspect(t, "link-replaces", smallAndLarge...)
	second.choose(t, "Open the link", "dave", "Live")
}

// browseAsAdmin signs in at oidc-provider, which sends groups only from UserInfo, and chooses the user that is an admin.
func browseAsAdmin(t *testing.T, s *namedSwarm) {
	t.Helper()
	dir, issuer := t.TempDir(), "https://"+s.host.Addr.String()+":8443"
	s.host.WriteCertificate(t, dir)
	if err := os.WriteFile(filepath.Join(dir, "account"), []byte("alice"), 0o600); err != nil {
		t.Fatal(err)
	}
	stopProvider := s.host.StartOIDCProvider(t, issuer, dir, uiOrigin)
	s.Sh(t, fmt.Sprintf(`echo ui-secret | skep sso add corp --issuer %s --ca-file %s/cert.pem --client-id skep-ui --client-secret-file - --scope groups
		skep user add admins --role admin --sso corp --claim groups=shop
		skep user add staff --role viewer --stack shop --sso corp --claim groups=staff`, issuer, dir))
	b, _ := s.openBrowser(t, t.TempDir())
	b.open(t, uiPages+"nodes", "Sign in with corp")
	b.choose(t, "Sign in with corp", "Choose a user", "viewer of shop")
	b.inspect(t, "choose-user", smallAndLarge...)
	b.choose(t, "admins", "Role: operator", "Admin actions need skep ui or the CLI", "m3")
	b.inspect(t, "capped-admin", smallAndLarge...)
	for action, fields := range map[string]string{
		"drain":  "node=m2",
		"deploy": "name=host&file=" + "services: {x: {image: " + testimage.V1 + ", volumes: [/:/host]}}",
	} {
		text := b.await(t, fmt.Sprintf(`fetch('plan', { method: 'POST', body: new URLSearchParams(%q) }).then((r) => r.text())`,
			"action="+action+"&"+fields))
		if !strings.Contains(text, "admin") && !strings.Contains(text, "skep ui or the CLI") || strings.Contains(text, `id="plan-apply" class="primary">`) {
			t.Errorf("an admin's session plans %s:\n%s", action, text)
		}
	}

	t.Log("Sessions outlive the provider.")
	stopProvider()
	b.open(t, uiPages+"services", "shop_web", "Live")
	s.Sh(t, "skep user rm admins staff; skep sso rm corp")
	b.shows(t, 10*time.Second, "Your session ended")
}

// await returns the text that a promise resolves to.
func (p *tab) await(t *testing.T, promise string) string {
	t.Helper()
	js[bool](t, p, "(window.result = null, ("+promise+").then((text) => { window.result = text; }, (e) => { window.result = String(e); }), true)")
	harness.Eventually(t, time.Minute, promise, func() error {
		if js[bool](t, p, "window.result === null") {
			return context.DeadlineExceeded
		}
		return nil
	})
	return js[string](t, p, "window.result")
}

// siblingPage is that of an application on the web UI's site. Each of its attempts resolves to "refused" if it fails.
const siblingPage = `<!doctype html><title>Shop</title><p>Shop</p>
<form method="post" action="` + uiPages + `signout"><button>Post</button></form>
<script>
const loads = (tag, src) => new Promise((done) => document.body.append(Object.assign(document.createElement(tag),
	{ src, onload: () => done('loaded'), onerror: () => done('refused') })));
const attempts = {
	read: () => fetch('` + uiPages + `wrong', { credentials: 'include' }).then(() => 'read', () => 'refused'),
	opaque: () => fetch('` + uiPages + `signout', { method: 'POST', credentials: 'include', mode: 'no-cors' }).then(() => 'sent', () => 'refused'),
	image: () => loads('img', '` + uiPages + `file/icon.svg'),
	frame: () => loads('iframe', '` + uiPages + `overview').then(() => 'refused'),
	websocket: () => new Promise((done) => Object.assign(new WebSocket('wss://` + uiHost + `/skep/v1/ui/live/overview'),
		{ onopen: () => done('open'), onerror: () => done('refused') })),
	cookie: async () => {
		for (const name of ['__Host-skep-session', '__Host-skep-signin']) document.cookie = name + '=x.y; Domain=example.test; Path=/; Secure';
		return document.cookie || 'refused';
	},
};
</script>`

// browseSibling visits that application in a browser that is signed in.
func browseSibling(t *testing.T, s *namedSwarm, signedIn *tab) {
	t.Helper()
	server := &httptest.Server{TLS: s.host.Certificate(t), Config: &http.Server{
		ReadHeaderTimeout: time.Minute,
		Handler:           http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, siblingPage) }),
	}}
	if err := harness.InNetNS(s.host.NetNS, func() (err error) {
		server.Listener, err = new(net.ListenConfig).Listen(t.Context(), "tcp", s.host.Addr.String()+":443")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	server.StartTLS()
	defer server.Close()
	b := signedIn.beside(t, 1000, 800)
	b.open(t, "https://"+siblingHost, "Shop")
	for _, attempt := range []string{"read", "opaque", "image", "frame", "websocket", "cookie"} {
		if got := b.await(t, "attempts."+attempt+"()"); got != "refused" {
			t.Errorf("%s: %s", attempt, got)
		}
	}
	b.choose(t, "Post", "This request came from another site")
	b.mu.Lock()
	if !strings.Contains(strings.Join(b.faults, "\n"), "frame-ancestors") {
		t.Errorf("the browser has not refused the frame: %q", b.faults)
	}
	b.faults = nil // its reports of the attempts
	b.mu.Unlock()
	b.open(t, uiPages+"overview", "Role: operator", "Live")
}
