package server_test

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// deployFrom deploys a service from a checkout with a file .env, which is missing if dotEnv is "". It returns the warnings
// if the deployment needs consent, and otherwise "".
func (s *teams) deployFrom(service, dotEnv string) string {
	s.Helper()
	ctx, dir := s.as("anna"), s.TempDir()
	service, name, _ := strings.Cut(service, " AS ")
	err := os.WriteFile(filepath.Join(dir, "compose.yaml"), []byte("services:\n  "+cmp.Or(name, "web")+": {"+service+"}"), 0o600)
	if dotEnv != "" {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, ".env"), []byte(strings.ReplaceAll(dotEnv, " ", "\n")), 0o600))
	}
	if err != nil {
		s.Fatal(err)
	}
	stored := compose.Attachments{Variables: must[map[string]compose.Stored](s.T)(deploy.StoredVariables(ctx, s.skep, "shop"))}
	files := compose.Options{Files: []string{filepath.Join(dir, "compose.yaml")}, Name: "shop", Stored: stored.Stored}
	var printed strings.Builder
	o := deploy.Options{NoBuild: true, Resolve: deploy.ResolveNever, Err: &printed}
	d := deploy.New(s.docker, s.skep, must[*compose.Stack](s.T)(compose.Load(ctx, files)), o)
	if err := d.Prepare(ctx); err != nil {
		s.Fatal(err)
	}
	err = d.Check(must[*skepv1.StackPlan](s.T)(d.Plan(ctx)), "")
	if errors.Is(err, deploy.ErrNeedsConsent) {
		return printed.String()
	}
	if err := errors.Join(err, d.Start(ctx)); err != nil {
		s.Fatal(err)
	}
	return ""
}

func TestUnsetVariablesNeedConsent(t *testing.T) {
	const password, secret = `image: web, environment: {PW: "${PW:-admin}"}`, `, deploy: {labels: {skep.secret.env: PW}}`
	const fromFile = "image: web, env_file: [{path: .env, required: false}]"
	for name, c := range map[string]struct {
		first, firstEnv, second, secondEnv string
		asks                               bool
	}{
		"a default":              {password, "PW=hunter2", password, "", true},
		"an empty value":         {password, "PW=hunter2", password, "PW=", true},
		"a secret":               {password + secret, "PW=hunter2", password + secret, "", true},
		"no default":             {`image: web, command: [run, "$PW"]`, "PW=hunter2", `image: web, command: [run, "$PW"]`, "", true},
		"passed through":         {"image: web, environment: [PW]", "PW=hunter2", "image: web, environment: [PW]", "", true},
		"any other setting":      {`image: web, dns_search: "${PW:-a}"`, "PW=hunter2", `image: web, dns_search: "${PW:-a}"`, "", true},
		"a missing env file":     {fromFile, "PW=hunter2", fromFile, "", true},
		"an edited env file":     {fromFile, "PW=hunter2", fromFile, "A=1", false},
		"a renamed service":      {password, "PW=hunter2", password + " AS app", "", true},
		"a new service":          {password, "", password + " AS app", "", false},
		"another value":          {password, "PW=hunter2", password, "PW=other", false},
		"it was the default":     {password, "PW=admin", password, "", false},
		"a new default":          {`image: "web:${TAG:-1}"`, "", `image: "web:${TAG:-2}"`, "", false},
		"the setting is new":     {"image: web, environment: {PW: x}", "", password, "", false},
		"the setting is removed": {password, "PW=hunter2", "image: web", "", false},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTeams(t)
			if got := s.deployFrom(c.first, c.firstEnv) + s.deployFrom(c.first, c.firstEnv); got != "" {
				t.Fatalf("the first deployment or its repetition asks: %s", got)
			}
			got := s.deployFrom(c.second, c.secondEnv)
			if strings.Contains(got, "`skep env set shop PW=VALUE`") != c.asks || (got != "") != c.asks || strings.Contains(got, "hunter2") {
				t.Errorf("got %q", got)
			}
		})
	}
}

func TestRemovedVariableNeedsNoConsent(t *testing.T) {
	const service = `image: web, environment: {PW: "${PW:-admin}"}`
	s := newTeams(t)
	for _, req := range []*skepv1.SetVariablesRequest{{Set: map[string]string{"PW": "hunter2"}}, {Remove: []string{"PW"}}} {
		req.Stack = "shop"
		must[*skepv1.SetVariablesResponse](t)(s.skep.SetVariables(s.as("anna"), req))
		if got := s.deployFrom(service, ""); got != "" {
			t.Errorf("after %v: %s", req, got)
		}
	}
}
