package server_test

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/notify"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeidp"
)

// adminShell runs commands without a terminal.
type adminShell struct {
	*testing.T
	*daemon

	host string
}

func newAdminShell(t *testing.T) adminShell {
	t.Helper()
	d := newDaemon(t, false)
	d.found(t, true)
	return adminShell{t, d, strings.Replace(serve(t, d).URL, "http://", "tcp://", 1)}
}

// want runs a command, and expects texts in its output, which ends with "error: " and its error.
func (s adminShell) want(input, command string, texts ...string) string {
	s.Helper()
	out, err := clitest.RunWithInput(s.T, input, s.host, strings.Fields(command)...)
	out += fmt.Sprint("error: ", err)
	wantAll(s.T, out, texts...)
	return out
}

const noError = "error: <nil>"

func TestRepeatedGitAdd(t *testing.T) {
	s := newAdminShell(t)
	source := &skepv1.GitSource{
		Stack: "shop", Url: "https://git.example/shop", Branch: "production", Path: "my shop", Files: []string{"a.yaml", "b.yaml"},
		Prune: true,
	}
	must[*store.Snapshot](t)(s.state.Update(t.Context(), func(tx *store.Tx) error {
		_ = gitsource.Normalize(source)
		return gitsource.Records().Put(tx, rand.Reader, "shop", &skepv1.GitRecord{Source: source, Token: "old", Paused: true})
	}))
	record := func() *skepv1.GitRecord { return gitsource.Records().Get(s.state.View(), "shop") }
	const add = "git add shop https://git.example/shop "
	s.want("new", "git rotate shop --token-file -", "not been tested", noError)
	s.want("", add+"--yes", noError)
	if r := record(); !proto.Equal(r.GetSource(), source) || r.GetFormerToken() != "old" {
		t.Errorf("got %v", r)
	}
	s.want("", add+"--branch= --file= --prune=false", noError)
	if r := record().GetSource(); r.GetBranch() != "" || r.GetPath() != "my shop" || len(r.GetFiles()) > 0 || r.GetPrune() {
		t.Errorf("got %v", r)
	}
}

func TestRotateNotificationTarget(t *testing.T) {
	s := newAdminShell(t)
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/revoked" {
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	defer receiver.Close()
	hooks := receiver.URL
	target := func() *skepv1.NotifyTarget { return notify.Records().Get(s.state.View(), "ops").GetTarget() }
	s.want("", "notify add ops "+hooks+"/a --stack shop --deployments=false --heartbeat "+hooks, noError)
	s.want("", "notify add ops https://hooks.example/b", "`skep notify rotate ops`")
	want := target()
	check := func(input, arguments, text string, change func(out string)) {
		t.Helper()
		if change(s.want(input, "notify rotate ops "+arguments, text)); !proto.Equal(want, target()) {
			t.Errorf("%s: got %v, want %v", arguments, target(), want)
		}
	}
	check(hooks+"/b", "-", noError, func(string) { want.Url = hooks + "/b" })
	check("", "--heartbeat "+hooks+"/beat", noError, func(string) { want.HeartbeatUrl = hooks + "/beat" })
	check("sixteen-characters", "--key-file -", noError, func(string) { want.Key = "sixteen-characters" })
	check("", "", noError, func(out string) { want.Key = strings.Fields(out[strings.LastIndex(out, "again: "):])[1] })
	check("", hooks+"/revoked", "nothing was changed", func(string) {})
	check("", "--heartbeat "+hooks+"/revoked", "nothing was changed", func(string) {})
	check("short", "https://hooks.example/c --key-file -", "at least 16 characters", func(string) {})
	check("", "--heartbeat=", "give a new URL", func(string) {})
	s.want("", "notify add chat https://hooks.example/a --format slack", noError)
	s.want("", "notify rotate chat", "has no signing key to replace")
}

func TestRotateClientSecret(t *testing.T) {
	s, p, ca := newAdminShell(t), fakeidp.New(t), filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(ca, p.CA, 0o600); err != nil {
		t.Fatal(err)
	}
	p.Mux.HandleFunc("/corp/", func(w http.ResponseWriter, _ *http.Request) {
		p.Respond(w, map[string]any{
			"issuer": p.Issuer + "/corp", "jwks_uri": p.Issuer + "/keys", "authorization_endpoint": p.Issuer + "/auth",
			"scopes_supported": []string{"openid", "roles"}, "token_endpoint": p.Issuer + "/corp/token",
		})
	})
	p.Mux.HandleFunc("/corp/token", func(w http.ResponseWriter, r *http.Request) {
		status := http.StatusBadRequest
		if _, secret, _ := r.BasicAuth(); secret != "new" {
			status = http.StatusUnauthorized
		}
		w.WriteHeader(status)
	})
	provider := func() *skepv1.IdentityProvider { return signin.Providers().Get(s.state.View(), "corp") }
	add := "sso add corp --replace --client-id skep --issuer " + p.Issuer + "/corp --ca-file " + ca
	const unlisted = "WARNING: provider corp: it does not list the scope groups"
	out := s.want("old", add+" --scope groups,roles --callback-port 8250 --client-secret-file -", unlisted, noError)
	if strings.Count(out, "WARNING") > 1 {
		t.Errorf("too many warnings:\n%s", out)
	}
	s.want("", "sso ls --check", unlisted, noError)
	want := provider()
	s.want("typo", "sso rotate corp --client-secret-file -", "keeps its client secret")
	if secret := signin.SecretOf(s.state.View(), want); secret != "old" {
		t.Errorf("after a refused rotation, the secret is %q", secret)
	}
	s.want("new", "sso rotate corp --client-secret-file -", noError)
	if got := provider(); !proto.Equal(got, want) || signin.SecretOf(s.state.View(), got) != "new" {
		t.Errorf("got %v, want %v with the new secret", got, want)
	}
	s.want("", "sso add corp --replace --scope roles", "with a secret", noError)
	want.Scopes = []string{"roles"}
	if !proto.Equal(provider(), want) {
		t.Errorf("got %v, want %v", provider(), want)
	}
	s.want("", add+" --no-client-secret", noError)
	s.want("new", "sso rotate corp --client-secret-file -", "has no client secret to replace")
	s.want("new", "sso rotate other --client-secret-file -", `no identity provider "other"`)
}

func TestRotatedSecretOutlivesItsStack(t *testing.T) {
	s := newAdminShell(t)
	d := must[*client.Client](t)(client.New(client.WithHost(s.host)))
	defer d.Close()
	spec := func(name, value string) swarm.SecretSpec {
		return swarm.SecretSpec{Annotations: swarm.Annotations{Name: name, Labels: map[string]string{stackname.Label: "shop"}}, Data: []byte(value)}
	}
	deploy := func(name, value string) {
		t.Helper()
		have, err := d.SecretInspect(t.Context(), name, client.SecretInspectOptions{})
		if err == nil {
			_, err = d.SecretUpdate(t.Context(), name, client.SecretUpdateOptions{Version: have.Secret.Version, Spec: spec(name, value)})
		} else {
			_, err = d.SecretCreate(t.Context(), client.SecretCreateOptions{Spec: spec(name, value)})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	deploy("shop_password", "first")
	deploy("shop_edited", "first")
	deploy("shop_edited", "second")
	s.want("rotated", "secret rotate shop_password", noError)
	s.want("", "rm shop", "removed secret shop_edited\n", "`skep secret rm shop_password shop_password.1`", noError)
	deploy("shop_password", "first")
	state := s.state.View()
	if got := state.Secret(state.IDByName(model.Secrets, "shop_password")).GetSpec().GetData(); string(got) != "rotated" {
		t.Errorf("the next deployment has %q", got)
	}
}
