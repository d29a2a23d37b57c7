package upgrade

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/sim/fakeidp"
)

// signInUpgrade checks level 19 during an upgrade from the program old.
type signInUpgrade struct {
	u        *upgrade
	old, dir string
	host     *harness.ExternalHost
	provider *fakeidp.Provider
}

// newSignInUpgrade starts a provider, and has the old program add a user with a key.
func newSignInUpgrade(t *testing.T, u *upgrade, old string) *signInUpgrade {
	t.Helper()
	s := &signInUpgrade{u: u, old: old, dir: t.TempDir(), host: u.NewExternalHost(t)}
	harness.Run(t, "nsenter", "--net="+s.host.NetNS, "ip", "link", "set", "lo", "up") // the job runs beside the provider
	s.provider = s.host.NewProvider(t, filepath.Join(s.dir, "ca.pem"))
	harness.Run(t, old, "-H", "unix://"+u.Node(t, "m1").Socket, "user", "add", "keyed", "-o", filepath.Join(s.dir, "keyed"))
	return s
}

func (s *signInUpgrade) addProvider() string {
	return "sso add github --issuer " + s.provider.Issuer + " --ca-file " + filepath.Join(s.dir, "ca.pem")
}

// wantRefused checks that m1, which is upgraded, waits for the other managers.
func (s *signInUpgrade) wantRefused() {
	s.u.wantSkepRefused("m1", s.addProvider(), "upgrade")
	s.u.wantSkepRefused("m1", "user set keyed --sso github --claim repository_id=4711", "upgrade")
}

// wantWorking checks that a job signs in, that the old program can use its certificate, and that the old key still works.
func (s *signInUpgrade) wantWorking(t *testing.T) {
	t.Helper()
	s.u.wantSkep("m1", s.addProvider(), "is ready")
	s.u.wantSkep("m1", "user add ci --sso github --claim repository_id=4711 -o "+filepath.Join(s.dir, "ci.login"), "holds no secret")
	onRunner := []string{
		"--net=" + s.host.NetNS, "env", "-i", "-C", s.dir, "ACTIONS_ID_TOKEN_REQUEST_URL=" + s.provider.Issuer + fakeidp.GitHubPath,
		"ACTIONS_ID_TOKEN_REQUEST_TOKEN=" + fakeidp.GitHubBearer,
	}
	want := func(text string, command ...string) {
		t.Helper()
		out, err := harness.Try(t, 2*time.Minute, "nsenter", slices.Concat(onRunner, command)...)
		if err != nil || harness.Contains(out, text) != nil {
			t.Errorf("%q: %v, want %q:\n%s", command, err, text, out)
		}
	}
	want("You are user ci", s.u.now, "login", "ci.login", "-o", "job")
	want("user ci (example/shop run 302 by alice)", s.old, "-H", "job", "whoami")
	want("user keyed, viewer", s.old, "-H", "keyed", "whoami")
}
