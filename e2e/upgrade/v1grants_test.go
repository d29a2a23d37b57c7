package upgrade

import (
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// firstGrant is a swarm with a policy file of 1.0.0, which gets its first grant after the upgrade.
type firstGrant struct {
	*harness.Example

	u *upgrade
}

const (
	allowMedia         = "allow mount /srv/media:ro --stack gallery"
	planExportedPolicy = "skep policy export --all | skep policy plan --exit-code -"
)

func newFirstGrant(t *testing.T, u *upgrade) firstGrant {
	t.Helper()
	g := firstGrant{&harness.Example{Swarm: u.Swarm, Dir: t.TempDir()}, u}
	g.Sh(t, planExportedPolicy) // the old leader does not know the section that the new client exports
	return g
}

func (g firstGrant) mixed(t *testing.T) {
	t.Helper()
	g.u.wantSkepRefused("m1", allowMedia, "not all managers")
	g.Sh(t, planExportedPolicy)
}

func (g firstGrant) upgraded(t *testing.T) {
	t.Helper()
	g.u.wantSkep("m1", allowMedia, "/srv/media:ro")
	g.Sh(t, g.u.old+" allow ls; "+g.u.old+" policy export --all >old.yaml; "+g.u.old+" policy apply old.yaml; skep policy apply old.yaml")
	g.u.wantSkep("m2", "allow ls", "/srv/media:ro")
	g.Sh(t, planExportedPolicy+"; skep disallow mount /srv/media --stack gallery")
}
