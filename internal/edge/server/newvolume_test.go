package server_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/edge/deploy"
)

// TestMigrationRunsOnRenamedVolume: the deployment skipped the unchanged migration, and the new database had no tables.
func TestMigrationRunsOnRenamedVolume(t *testing.T) {
	const file = `volumes: {%s: {}}
services:
  db: {image: db, volumes: ['%[1]s:/data']}
  migrate: {image: app, depends_on: [db]}
  web: {image: app, depends_on: {migrate: {condition: service_completed_successfully}}}
`
	s := newTeams(t)
	for _, step := range []struct{ volume, want string }{
		{"data", "created service shop_migrate"},
		{"renamed", "service shop_migrate runs again: a service that it depends on has a new volume"},
		{"renamed", "unchanged service shop_migrate"},
	} {
		c := s.run(fmt.Sprintf(file, step.volume), deploy.Options{Accept: true})
		wait(t, func() bool { return strings.Contains(c.output(), "service shop_migrate") })
		s.complete()
		if s.wantResult(c, ""); !strings.Contains(c.output(), step.want) {
			t.Fatalf("want %q in:\n%s", step.want, c.output())
		}
	}
}
