package server_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/sim/oldslots"
)

// copyOfProject writes a project to a new directory, and changes to that.
func copyOfProject(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range map[string]string{
		"compose.yaml": "services: {db: {image: db, environment: ['PW=${PW}']}, mail: {image: mail, profiles: [mail]}, " +
			"seed: {image: seed, profiles: [mail]}}",
		"compose.override.yaml": "services: {db: {environment: [DEBUG=1]}}",
		"prod.yaml":             "services: {db: {environment: [MODE=prod]}}",
		".env":                  "PW=development\n",
		"prod.env":              "PW=production\nCOMPOSE_PROJECT_NAME=shop\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(dir)
	return dir
}

// deployInputs deploys the project in the working directory as anna, and returns the warning about its inputs.
func (s *teams) deployInputs(in compose.Options, o deploy.Options) (string, error) {
	s.Helper()
	in.Name, o.Resolve = "shop", deploy.ResolveNever
	d := deploy.New(s.docker, s.skep, must[*compose.Stack](s.T)(compose.Load(s.Context(), in)), o)
	if err := d.Prepare(s.as("anna")); err != nil {
		s.Fatal(err)
	}
	err := d.Check(must[*skepv1.StackPlan](s.T)(d.Plan(s.as("anna"))), "")
	if err == nil {
		err = d.Start(s.as("anna"))
	}
	return warning.Lines(warning.Filter(d.Warnings(), func(w warning.Warning) bool { return w.Code == warning.InputsDiffer })), err
}

func productionInputs() compose.Options {
	return compose.Options{Files: []string{"compose.yaml", "prod.yaml"}, EnvFiles: []string{"prod.env"}, Profiles: []string{"mail"}}
}

// importShop stores the record of an import from another copy of the project.
func importShop(t *testing.T) (_ *teams, dir string) {
	t.Helper()
	s := newTeams(t)
	copyOfProject(t)
	record := deploy.DescribeProject(must[*compose.Stack](t)(compose.Load(t.Context(), productionInputs())))
	record.IdleServices = []string{"seed"}
	must[*skepv1.SetImportedProjectResponse](t)(s.skep.SetImportedProject(s.as("anna"), record))
	return s, copyOfProject(t)
}

// TestImportedStackRemembersItsInputs: a deployment of the default files turned production into development.
func TestImportedStackRemembersItsInputs(t *testing.T) {
	stored := func(string) (compose.Stored, error) {
		return compose.Stored{Values: map[string]string{"PW": "production"}}, nil
	}
	for name, c := range map[string]struct {
		change func(*compose.Options)
		only   []string
		want   string
	}{
		"the same inputs":   {change: func(*compose.Options) {}},
		"one more file":     {change: func(o *compose.Options) { o.Files = append(o.Files, "compose.override.yaml") }},
		"all profiles":      {change: func(o *compose.Options) { o.Profiles = []string{"*"} }},
		"a stored variable": {change: func(o *compose.Options) { o.EnvFiles, o.Stored = nil, stored }},
		"the environment":   {change: func(o *compose.Options) { o.EnvFiles, o.Env = nil, []string{"PW=production"} }},
		"COMPOSE_FILE":      {change: func(o *compose.Options) { o.Files, o.Env = nil, []string{"COMPOSE_FILE=compose.yaml:prod.yaml"} }},
		"one service":       {change: func(o *compose.Options) { o.Profiles = nil }, only: []string{"db"}},
		"no profile":        {change: func(o *compose.Options) { o.Profiles = nil }, want: "omits the profile mail"},
		"another order":     {change: func(o *compose.Options) { slices.Reverse(o.Files) }, want: "has prod.yaml in another order"},
		"the default files": {change: func(o *compose.Options) { o.Files = nil }, want: "omits prod.yaml, and adds compose.override.yaml"},
		"no env file":       {change: func(o *compose.Options) { o.EnvFiles = nil }, want: "omits the env file prod.env"},
		"an env file that overrides the stored variable": {
			change: func(o *compose.Options) { o.EnvFiles, o.Stored = []string{".env"}, stored }, want: "omits the env file prod.env",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, dir := importShop(t)
			in := productionInputs()
			c.change(&in)
			text, err := s.deployInputs(in, deploy.Options{Only: c.only})
			if errors.Is(err, deploy.ErrNeedsConsent) != (c.want != "") || !strings.Contains(text, c.want) || c.want == "" && err != nil {
				t.Fatalf("got %v, and %q; want %q", err, text, c.want)
			}
			if c.want == "" {
				return
			}
			advice := "`skep deploy --name shop --env-file @/prod.env --profile mail --except seed @/compose.yaml @/prod.yaml`"
			if name != "another order" && !strings.Contains(text, strings.ReplaceAll(advice, "@", dir)) {
				t.Errorf("the advice is not for this copy of the project: %s", text)
			}
			if _, err := s.deployInputs(in, deploy.Options{Accept: true}); err != nil {
				t.Fatal(err)
			}
			if text, err := s.deployInputs(in, deploy.Options{}); text != "" || err != nil {
				t.Errorf("the accepted inputs are not remembered: %v, %s", err, text)
			}
		})
	}
}

func TestImportedProjectBelongsToItsTeam(t *testing.T) {
	s, _ := importShop(t)
	if record, err := deploy.ImportedProject(s.as("bert"), s.skep, "shop"); record != nil || err != nil {
		t.Errorf("another team reads %v, %v", record, err)
	}
	remove := func(user string) error {
		_, err := s.skep.SetImportedProject(s.as(user), &skepv1.ImportedProject{Stack: "shop"})
		return err
	}
	if remove("bert") == nil || must[*skepv1.ImportedProject](t)(deploy.ImportedProject(s.as("anna"), s.skep, "shop")) == nil {
		t.Error("another team removes the record")
	}
	if err := remove("anna"); err != nil || must[*skepv1.ImportedProject](t)(deploy.ImportedProject(s.as("anna"), s.skep, "shop")) != nil {
		t.Errorf("the record remains: %v", err)
	}
}

// TestTakingProtectedDataNeedsConsent: a database started on an empty volume after one line of warning.
func TestTakingProtectedDataNeedsConsent(t *testing.T) {
	const file = "{services: {%s: {image: db, volumes: [%s], deploy: {labels: {%s}}}}, volumes: {data: {}, other: {}}}"
	for name, c := range map[string]struct {
		service, mounts, labels string
		isUnused, asks          bool
	}{
		"another volume":      {service: "db", mounts: "'other:/data'", asks: true},
		"no volume":           {service: "db", asks: true},
		"a rename of both":    {service: "pg", mounts: "'other:/data'", asks: true},
		"one more volume":     {service: "db", mounts: "'data:/data', 'other:/more'"},
		"disposable data":     {service: "db", mounts: "'other:/data'", labels: "skep.stay: 'false'"},
		"a volume never used": {service: "db", mounts: "'other:/data'", isUnused: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTeams(t)
			s.deploy(fmt.Sprintf(file, "db", "'data:/data'", c.labels))
			s.update(func(tx *store.Tx) error {
				err := volumes.SetProtection(tx, rand.Reader, true)
				if err != nil || c.isUnused {
					return err
				}
				used := &skepv1.VolumeCopy{NodeId: "n1", Hostname: "n1", Volumes: []*skepv1.LocalVolume{{Name: "shop_data"}}}
				return oldslots.Put(tx, &skepv1.SlotVolumes{Service: "shop_db", Slot: 1, Current: used})
			})
			isRefused := func(o deploy.Options) bool {
				o.Prune = true
				d := s.plannedWith(fmt.Sprintf(file, c.service, c.mounts, c.labels), o)
				return errors.Is(d.Check(must[*skepv1.StackPlan](t)(d.Plan(s.as("anna"))), ""), deploy.ErrNeedsConsent)
			}
			answer := func(yes bool) deploy.Options {
				return deploy.Options{AskConsent: func(string) (bool, error) { return yes, nil }}
			}
			got := []bool{isRefused(answer(false)), isRefused(answer(true)), isRefused(deploy.Options{}), isRefused(deploy.Options{Accept: true})}
			if want := []bool{c.asks, false, c.asks, false}; !slices.Equal(got, want) {
				t.Errorf("refused after no, after yes, in a script, and with --accept: got %v, want %v", got, want)
			}
		})
	}
}
