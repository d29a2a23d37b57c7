package server_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// planProject plans a compose file with a .env and stored variables.
func (s *teams) planProject(file, dotEnv string, stored compose.Stored, envFiles ...string) (*deploy.Deployment, *skepv1.StackPlan) {
	s.Helper()
	dir := s.TempDir()
	for name, text := range map[string]string{"compose.yaml": file, ".env": dotEnv} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			s.Fatal(err)
		}
	}
	stack := must[*compose.Stack](s.T)(compose.Load(s.Context(), compose.Options{
		Files: []string{filepath.Join(dir, "compose.yaml")}, Name: "shop", EnvFiles: envFiles,
		Stored: func(string) (compose.Stored, error) { return stored, nil },
	}))
	d := deploy.New(s.docker, s.skep, stack, deploy.Options{Resolve: deploy.ResolveNever})
	if err := d.Prepare(s.as("anna")); err != nil {
		s.Fatal(err)
	}
	return d, must[*skepv1.StackPlan](s.T)(d.Plan(s.as("anna")))
}

// TestEmptyDotEnvNeedsConsent: a CI job that lacks a secret writes an empty file.
func TestEmptyDotEnvNeedsConsent(t *testing.T) {
	const file = "services: {web: {image: web, env_file: .env}}"
	s := newTeams(t)
	first, _ := s.planProject(file, "KEY=k\nBUCKET=b\n", compose.Stored{})
	if err := first.Start(s.as("anna")); err != nil {
		t.Fatal(err)
	}
	for dotEnv, want := range map[string]error{"": deploy.ErrNeedsConsent, "\n# none\n": deploy.ErrNeedsConsent, "KEY=k\n": nil} {
		d, plan := s.planProject(file, dotEnv, compose.Stored{})
		if err := d.Check(plan, ""); !errors.Is(err, want) {
			t.Errorf("with %q: got %v, want %v", dotEnv, err, want)
		}
	}
}

func TestChangesHideStoredValues(t *testing.T) {
	const file = `services: {cache: {image: 'redis:${TAG}', command: '--requirepass ${PW}', healthcheck: {test: 'ping -a ${PW}'}}}`
	s := newTeams(t)
	var plan *skepv1.StackPlan
	for _, values := range []map[string]string{{"TAG": "7.4-alpine", "PW": "first4Password"}, {"TAG": "8.0-alpine", "PW": "second4Password"}} {
		must[*skepv1.SetVariablesResponse](t)(s.skep.SetVariables(s.as("anna"), &skepv1.SetVariablesRequest{Stack: "shop", Set: values}))
		var d *deploy.Deployment
		d, plan = s.planProject(file, "", compose.Stored{Values: values})
		if err := d.Start(s.as("anna")); err != nil {
			t.Fatal(err)
		}
	}
	revisions := must[*skepv1.ListRevisionsResponse](t)(
		s.skep.ServiceHistory(s.as("anna"), &skepv1.ListRevisionsRequest{ServiceId: s.service("shop_cache").GetId()}))
	for _, text := range []string{plan.String(), revisions.String()} {
		if strings.Contains(text, "4Password") || !strings.Contains(text, "--requirepass <PW>") || !strings.Contains(text, "redis:8.0-alpine") {
			t.Errorf("want the image, and no password: %s", text)
		}
	}
}

func TestMigrationWithoutCondition(t *testing.T) {
	const file = `services: {db: {image: db}, migrate: {restart: "no", %s}, web: {image: app, %s}}`
	for _, c := range []struct{ migrate, web, want string }{
		{"image: app", "depends_on: [migrate]", "true"},
		{"image: flyway, depends_on: [db]", "depends_on: [migrate]", "true"},
		{"image: redis", "depends_on: [migrate]", ""},
		{"image: app, expose: [80]", "depends_on: [migrate]", ""},
		{"image: app", `depends_on: [migrate], restart: "no"`, ""},
		{"image: app", "depends_on: [db]", ""},
		{"image: app", "depends_on: {migrate: {condition: service_healthy}}", ""},
		{"image: app, deploy: {labels: [skep.run-once=false]}", "depends_on: [migrate]", "false"},
	} {
		s := newTeams(t)
		d, _ := s.planProject(fmt.Sprintf(file, c.migrate, c.web), "", compose.Stored{})
		isNoted := strings.Contains(warning.Lines(d.Warnings()), "migrate counts as a migration")
		if err := d.Start(s.as("anna")); err != nil {
			t.Fatal(err)
		}
		got := s.service("shop_migrate").GetSpec().GetAnnotations().GetLabels()["skep.run-once"]
		if got != c.want || isNoted != (c.want == "true") {
			t.Errorf("%+v: the label is %q, with the warnings %v", c, got, d.Warnings())
		}
	}
}

func TestRunningServerDoesNotBecomeMigration(t *testing.T) {
	const file = `services: {db: {image: db}, api: {image: %s, restart: "no", depends_on: [db]}, proxy: {image: nginx, %s}}`
	s := newTeams(t)
	s.deploy(fmt.Sprintf(file, "app:1", ""))
	fixture.SucceedRollouts(t, s.d.state)
	got := s.planned(fmt.Sprintf(file, "app:2", "depends_on: [api]")).Warnings()
	if strings.Contains(warning.Lines(got), "counts as a migration") {
		t.Error(got)
	}
}

// TestEnvFileOfStagingCopy: the user means --env-file to replace .env, which has the keys of production.
func TestEnvFileOfStagingCopy(t *testing.T) {
	const file = "services: {web: {image: web, env_file: .env}}"
	s, staging := newTeams(t), filepath.Join(t.TempDir(), ".env.staging")
	if err := os.WriteFile(staging, []byte("KEY=test\nREGION=eu\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	want := func(dotEnv string, stored map[string]string, needsConsent bool, text string) *deploy.Deployment {
		t.Helper()
		d, plan := s.planProject(file, dotEnv, compose.Stored{Values: stored}, staging)
		asks := errors.Is(d.Check(plan, ""), deploy.ErrNeedsConsent)
		if got := warning.Lines(d.Warnings()); asks != needsConsent || !strings.Contains(got, text) {
			t.Errorf("with %q and %v: asks %t, and warns: %s", dotEnv, stored, asks, got)
		}
		return d
	}
	want("KEY=live\nREGION=eu\n", nil, true, "another value for KEY:")
	want("KEY=live\nSTRIPE=live\n", map[string]string{"KEY": "test"}, true, "the value of .env for STRIPE:")
	advised := want("KEY=live\nREGION=eu\n", map[string]string{"KEY": "test"}, false, "")
	if err := advised.Start(s.as("anna")); err != nil {
		t.Fatal(err)
	}
	want("KEY=live\nREGION=us\n", map[string]string{"KEY": "test"}, true, "another value for REGION:")
	if err := os.WriteFile(staging, []byte("KEY=edited\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	want("KEY=live\nREGION=eu\n", map[string]string{"KEY": "test"}, false, "another value for KEY:")
}
