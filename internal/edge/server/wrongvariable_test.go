package server_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/sim/clitest"
)

// TestFailedDeploymentNamesVariableRollback: the error did not say how to get a stored password back.
func TestFailedDeploymentNamesVariableRollback(t *testing.T) {
	const file = `services:
  migrate:
    image: app
    environment: {URL: "postgres://${DB_USER}:${DB_PASSWORD}@%s"}
    deploy: {mode: replicated-job, labels: {skep.secret.env: URL}}
`
	for _, c := range []struct{ host, password, want string }{
		{"db", "wrong-value", "if it is wrong, run `skep env rollback shop DB_PASSWORD`, and deploy again"},
		{"other", "", "if it is wrong, restore the file or variable, and deploy again"},
	} {
		s := newCommandLine(t)
		clitest.Must(t, s.host, "env", "set", "shop", "DB_USER=first-user", "DB_PASSWORD=right-value")
		clitest.Must(t, s.host, "env", "set", "shop", "DB_USER=second-user")
		if out := s.start(fmt.Sprintf(file, "db"), "--detach")(); strings.Contains(out, "error: ") {
			t.Fatal(out)
		}
		if c.password != "" {
			clitest.Must(t, s.host, "env", "set", "shop", "DB_PASSWORD="+c.password)
		}
		before := s.service("shop_migrate").GetSpecVersion().GetIndex()
		result := s.start(fmt.Sprintf(file, c.host))
		wait(t, func() bool { return s.service("shop_migrate").GetSpecVersion().GetIndex() != before })
		s.failThreeTimes(s.service("shop_migrate"))
		if out := result(); !strings.Contains(out, c.want) {
			t.Errorf("want %q in:\n%s", c.want, out)
		}
	}
}
