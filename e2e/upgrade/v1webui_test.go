package upgrade

import (
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/sim/fakeidp"
)

// uiAddr is the argument of `skep dev up` with which managers serve the web UI on a port.
const uiAddr = "--daemon-arg=--ui-addr=0.0.0.0:8443"

// oldWebUI has an admin's link, a provider and its user, which 1.0.0 has stored.
type oldWebUI struct {
	*harness.Example

	u    *upgrade
	host *harness.ExternalHost
}

func newOldWebUI(t *testing.T, u *upgrade, host *harness.ExternalHost) oldWebUI {
	t.Helper()
	w := oldWebUI{&harness.Example{Swarm: u.Swarm, Dir: t.TempDir()}, u, host}
	p := host.NewProvider(t, filepath.Join(w.Dir, "ca.pem"))
	p.Mux.HandleFunc("/auth", func(out http.ResponseWriter, r *http.Request) {
		answer := url.Values{"code": {r.FormValue("nonce")}, "state": {r.FormValue("state")}}
		http.Redirect(out, r, r.FormValue("redirect_uri")+"?"+answer.Encode(), http.StatusFound)
	})
	p.Mux.HandleFunc("/token", func(out http.ResponseWriter, r *http.Request) {
		p.Respond(out, map[string]string{"access_token": "x", "token_type": "Bearer", "id_token": p.Sign(fakeidp.Person(r.FormValue("code")))})
	})
	w.Sh(t, fmt.Sprintf(`%s sso add corp --issuer %s --ca-file ca.pem --client-id skep
		%[1]s user add devs --role admin --sso corp --claim groups=shop
		for name in opened unopened; do %[1]s ui link add $name --role admin 2>&1 | grep -o '#.*' | cut -c2- | tr -d '\n' >$name; done`, u.old, p.Issuer))
	w.want(t, "opened", "--data-urlencode code@opened "+w.at(t, "m2"), "/overview")
	return w
}

func (w oldWebUI) at(t *testing.T, manager string) string {
	t.Helper()
	return "https://" + w.Node(t, manager).Addr + ":8443/"
}

// want has curl, with the cookies of a device, request a page until it has a text.
func (w oldWebUI) want(t *testing.T, device, args, text string) {
	t.Helper()
	harness.Eventually(t, 30*time.Second, args, func() error {
		out, _ := w.Try(t, fmt.Sprintf("nsenter --net=%s curl -sSLk --noproxy '*' -b %s.jar -c %[2]s.jar --resolve admin.test:443:%s %s | "+
			"sed 's/<[^>]*>/ /g' | tail -c 6000", w.host.NetNS, device, w.Node(t, "m2").Addr, args)) // an error is in the output
		return harness.Contains(out, text)
	})
}

const smallPage = "skep/v1/ui/search"

func (w oldWebUI) mixed(t *testing.T) {
	t.Helper()
	w.u.wantSkepRefused("m1", "ui serve admin.test", "not all managers")
	w.want(t, "unopened", "--data-urlencode code@unopened "+w.at(t, "m1"), "/overview")
	w.want(t, "second", "--data-urlencode code@unopened "+w.at(t, "m1"), "Each device needs its own link")
	w.want(t, "unopened", w.at(t, "m1")+smallPage, "Role: admin")
}

func (w oldWebUI) upgraded(t *testing.T) {
	t.Helper()
	w.Sh(t, "skep https enable; skep ui serve admin.test; "+w.u.old+" https enable; "+w.u.old+" user ls; "+w.u.old+" sso ls")
	w.want(t, "opened", w.at(t, "m2")+smallPage, "Role: admin")
	w.want(t, "person", "-H 'Accept: text/html' https://admin.test/signin/corp?next=/"+smallPage, "Role: operator")
	if out := w.Sh(t, w.u.old+" user ls"); !strings.Contains(out, "1 signed in") {
		t.Error("the old client does not count the browser's session")
	}
	w.Sh(t, "skep ui serve --off")
}
