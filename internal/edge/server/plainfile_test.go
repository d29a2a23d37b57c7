package server_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// planProject plans a compose file with a .env and stored variables.
func (s *teams) planProject(file, dotEnv string, stored compose.Stored) (*deploy.Deployment, *skepv1.StackPlan) {
	s.Helper()
	dir := s.TempDir()
	for name, text := range map[string]string{"compose.yaml": file, ".env": dotEnv} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			s.Fatal(err)
		}
	}
	stack := must[*compose.Stack](s.T)(compose.Load(s.Context(), compose.Options{
		Files: []string{filepath.Join(dir, "compose.yaml")}, Name: "shop",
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

func TestNoteOfUnawaitedMigration(t *testing.T) {
	const file = `services: {migrate: {image: app, restart: "no"}, web: {image: app, %s}}`
	s := newTeams(t)
	for web, want := range map[string]bool{
		"depends_on: [migrate]":                                              true,
		`depends_on: [migrate], restart: "no"`:                               false,
		"depends_on: {migrate: {condition: service_completed_successfully}}": false,
	} {
		got := s.planned(fmt.Sprintf(file, web)).Warnings()
		if slices.ContainsFunc(got, func(w warning.Warning) bool { return strings.Contains(w.Text, "only for the start of migrate") }) != want {
			t.Errorf("%s: %v", web, got)
		}
	}
}
