package server_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestFailedMigrationStops: a migration was repeated without end after it had failed its deployment.
func TestFailedMigrationStops(t *testing.T) {
	t.Parallel()
	const web = "  web: {image: app:2, depends_on: {migrate: {condition: service_completed_successfully}}}\n"
	for name, c := range map[string]struct {
		migrate, others string
		stops           bool
	}{
		"a dependency":      {migrate: "deploy: {mode: replicated-job}", others: web, stops: true},
		"in the final wait": {migrate: "deploy: {mode: replicated-job}", stops: true},
		"not a job":         {migrate: "restart: on-failure", others: web, stops: true},
		"max_attempts":      {migrate: "deploy: {mode: replicated-job, restart_policy: {max_attempts: 9}}", others: web},
		"a server":          {migrate: "restart: on-failure"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newTeams(t)
			view := s.d.state.View
			file := "services:\n  migrate: {image: app:2, " + c.migrate + "}\n" + c.others
			id := s.submit(file).GetSummaryId()
			wait(t, func() bool { return s.service("shop_migrate") != nil })
			migrate := s.service("shop_migrate")
			s.failThreeTimes(migrate)
			wait(t, func() bool { return !deployments.IsOpen(deployments.SummaryOf(view(), "shop", id)) })
			advice, text := rollout.AbandonedText("shop_migrate"), deployments.Explain(deployments.SummaryOf(view(), "shop", id))
			if got := rollout.CurrentOf(view(), migrate).GetAbandoned(); got != c.stops || strings.Contains(text, advice) != c.stops {
				t.Fatalf("abandoned is %t, and the deployment has ended with %q", got, text)
			}
			if !c.stops || !model.IsJob(migrate.GetSpec()) { // the fake orchestrator restarts all other services
				return
			}
			if status := fmt.Sprint(health.Evaluate(health.Input{State: view()}, time.Now()).GetDetails()); !strings.Contains(status, advice) {
				t.Errorf("status reports %s", status)
			}
			s.submit(file)
			wait(t, func() bool { return rollout.CurrentOf(view(), s.service("shop_migrate")).GetId() == 2 })
		})
	}
}

// failThreeTimes replaces the tasks of a service with failed ones.
func (s *teams) failThreeTimes(service *api.Service) {
	s.update(func(tx *store.Tx) error {
		for _, t := range slices.Collect(tx.Snapshot().TasksByService(service.GetId())) {
			if err := tx.Remove(model.Tasks, t.GetId()); err != nil {
				return err
			}
		}
		for i := range 3 {
			t := fixture.Task(fmt.Sprint("t", i), service.GetId(), 1, api.TaskState_SHUTDOWN, api.TaskState_FAILED)
			t.Spec, t.SpecVersion, t.JobIteration = service.GetSpec().GetTask(), service.GetSpecVersion(), service.GetJobStatus().GetJobIteration()
			t.ServiceAnnotations = service.GetSpec().GetAnnotations()
			if err := tx.Create(t); err != nil {
				return err
			}
		}
		return nil
	})
}
