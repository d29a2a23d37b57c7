package server_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// TestStoredVariableReplacesSecretOfEnvFile: the value of a secret variable is not in the service, so only a plan can compare it.
func TestStoredVariableReplacesSecretOfEnvFile(t *testing.T) {
	s, dir := newTeams(t), t.TempDir()
	for name, text := range map[string]string{
		"compose.yaml": "services: {db: {image: db, env_file: .env, deploy: {labels: {skep.secret.env: PW}}}}",
		".env":         "PW=from-the-file",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	isHeld := func(stored string, accept bool) bool {
		variables := compose.Stored{
			Values: map[string]string{"PW": stored}, Services: map[string]compose.DeployedService{"shop_db": {IsOld: true}},
		}
		stack := must[*compose.Stack](t)(compose.Load(t.Context(), compose.Options{
			Files: []string{filepath.Join(dir, "compose.yaml")}, Name: "shop",
			Stored: func(string) (compose.Stored, error) { return variables, nil },
		}))
		ctx := s.as("anna")
		d := deploy.New(s.docker, s.skep, stack, deploy.Options{Resolve: deploy.ResolveNever, Unattended: true, Accept: accept})
		if err := d.Prepare(ctx); err != nil {
			t.Fatal(err)
		}
		err := d.Check(must[*skepv1.StackPlan](t)(d.Plan(ctx)), "")
		if errors.Is(err, deploy.ErrNeedsConsent) {
			return true
		}
		if err := errors.Join(err, d.Start(ctx)); err != nil {
			t.Fatal(err)
		}
		return false
	}
	got := []bool{
		isHeld("from-the-file", false), isHeld("stored", false), isHeld("stored", true), isHeld("stored", false), isHeld("rotated", false),
	}
	if want := []bool{false, true, false, false, false}; !slices.Equal(got, want) {
		t.Errorf("held with the file's value, with another, with consent, afterwards, and after a rotation: got %v, want %v", got, want)
	}
}
