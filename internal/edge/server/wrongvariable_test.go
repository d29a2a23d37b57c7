package server_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fixture"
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

// TestTwoUnnoticedPasswords: on a quiet site, deployments succeed with wrong values.
func TestTwoUnnoticedPasswords(t *testing.T) {
	s := newCommandLine(t)
	succeed := func(command func() string) {
		t.Helper()
		before := s.summary().GetId()
		result := make(chan string, 1)
		go func() { result <- command() }()
		wait(t, func() bool {
			fixture.SucceedRollouts(t, s.d.state)
			return s.summary().GetId() != before && len(result) > 0
		})
		if out := <-result; strings.Contains(out, "error: ") {
			t.Fatal(out)
		}
	}
	for _, password := range []string{"right-1-value", "wrong-2-value", "wrong-3-value"} {
		clitest.Must(t, s.host, "env", "set", "shop", "DB_PASSWORD="+password)
		succeed(func() string {
			return s.start(`services: {web: {image: app, environment: {URL: "postgres://app:${DB_PASSWORD}@db"}}}`)()
		})
	}
	if out := clitest.Must(t, s.host, "env", "ls", "shop", "--json"); strings.Contains(out, "-value") {
		t.Errorf("the list shows a value: %s", out)
	}
	clitest.Must(t, s.host, "rollback", "shop", "1", "--detach")
	if out, _ := clitest.Run(t, s.host, "status"); !strings.Contains(out, "run `skep env rollback shop DB_PASSWORD`") {
		t.Errorf("status does not say that the stored value is wrong:\n%s", out)
	}
	clitest.Must(t, s.host, "env", "rollback", "shop", "DB_PASSWORD")
	if out := clitest.Must(t, s.host, "env", "ls", "shop", "--values"); !strings.Contains(out, "right-1-value") {
		t.Errorf("the value with which the service runs is not restored:\n%s", out)
	}
}
