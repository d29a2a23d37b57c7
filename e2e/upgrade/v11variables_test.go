package upgrade

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// oldStoredValue is a variable that 1.1.0 has stored and changed, without keeping its previous value.
type oldStoredValue struct{ u *upgrade }

func newOldStoredValue(t *testing.T, u *upgrade) *oldStoredValue {
	t.Helper()
	v := &oldStoredValue{u: u}
	v.withOldClient(t, "env set vars TOKEN=token-0")
	v.withOldClient(t, "env set vars TOKEN=token-1")
	return v
}

func (v *oldStoredValue) withOldClient(t *testing.T, command string) string {
	t.Helper()
	args := append([]string{"-H", "unix://" + v.u.Node(t, "m1").Socket}, strings.Fields(command)...)
	out, err := harness.Try(t, time.Minute, v.u.old, args...)
	if err != nil {
		t.Fatalf("skep %s: %v\n%s", command, err, out)
	}
	return out
}

func (v *oldStoredValue) mixed(t *testing.T) {
	t.Helper()
	v.u.wantSkep("m1", "env set vars TOKEN=token-2", "stored TOKEN")
	for _, manager := range []string{"m1", "m2"} {
		v.u.wantSkepRefused(manager, "env rollback vars TOKEN", "once all managers run Skep 1.2.0")
	}
}

func (v *oldStoredValue) upgraded(t *testing.T) {
	t.Helper()
	v.u.wantSkepRefused("m1", "env rollback vars TOKEN", "has no previous value")
	v.withOldClient(t, "env set vars TOKEN=token-3")
	if out := v.withOldClient(t, "--json env ls vars"); strings.Contains(out, "token-") {
		t.Errorf("the old client shows a value:\n%s", out)
	}
	v.u.wantSkep("m1", "env rollback vars TOKEN", "restored the previous value of TOKEN")
	if out := v.withOldClient(t, "env ls vars --values"); !strings.Contains(out, "token-2") {
		t.Errorf("the previous value is not restored:\n%s", out)
	}
}
