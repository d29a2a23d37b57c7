package upgrade

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// firstSecretVariable is a service that gets a secret variable while its node still has 1.0.0.
type firstSecretVariable struct{ *upgrade }

const createWithSecretVariable = "service create --detach --no-resolve-image --name vault --constraint node.hostname==w1 " +
	"--secret vault_key --label skep.secret.env=KEY=vault_key " + testimage.V1

func newFirstSecretVariable(t *testing.T, u *upgrade) firstSecretVariable {
	t.Helper()
	u.Pipe(t, "m1", "s3cret", "secret", "create", "vault_key", "-")
	return firstSecretVariable{u}
}

func (v firstSecretVariable) mixed(t *testing.T) {
	t.Helper()
	v.WantRefused(t, "m1", "not all managers", strings.Fields(createWithSecretVariable)...)
}

// managersUpgraded runs while only the worker has the old program.
func (v firstSecretVariable) managersUpgraded(t *testing.T) {
	t.Helper()
	harness.Eventually(t, time.Minute, "the swarm accepts the label", func() error {
		_, err := v.TryDocker(t, time.Minute, "m1", strings.Fields(createWithSecretVariable)...)
		return err
	})
	harness.Eventually(t, time.Minute, "the old node gets no task", func() error {
		return harness.Contains(v.Docker(t, "m1", "service", "ps", "--no-trunc", "vault"),
			"an older version of Skep ignores the label skep.secret.env on 1 node")
	})
}

func (v firstSecretVariable) upgraded(t *testing.T) {
	t.Helper()
	if out := v.ExecInTask(t, "m1", "vault", "sh", "-c", "echo $KEY"); out != "s3cret" {
		t.Errorf("the variable is %q", out)
	}
	v.Docker(t, "m1", "service", "rm", "vault")
}
