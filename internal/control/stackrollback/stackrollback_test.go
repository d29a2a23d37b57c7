package stackrollback

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// shop is a stack whose service web has the label.
type shop struct {
	*testing.T

	ops   *ops.Ops
	state *replica.Memory
}

func newShop(t *testing.T, names ...string) *shop {
	t.Helper()
	s := &shop{T: t}
	s.state = fixture.NewState(t, fixture.Cluster())
	s.ops = ops.New(ops.Config{State: s.state})
	for _, name := range names {
		spec := fixture.Spec("shop_"+name, fixture.WithLabel(stackname.Label, "shop"))
		switch name {
		case "web":
			fixture.WithLabel(workload.RollbackLabel, history.RollbackStack)(spec)
		case "job":
			spec.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: &api.ReplicatedJob{MaxConcurrent: 1, TotalCompletions: 1}}
		}
		if _, err := s.ops.CreateService(t.Context(), &api.CreateServiceRequest{Spec: spec}); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(time.Hour)
	return s
}

// lead runs the controller until the result is called.
func (s *shop) lead() (stop func()) {
	ctx, cancel := context.WithCancel(s.Context())
	go func() { _ = Controller{State: s.state, Log: slog.New(slog.DiscardHandler)}.Run(ctx) }()
	synctest.Wait()
	return cancel
}

func (s *shop) service(name string) *api.Service {
	return s.state.View().Service(s.state.View().IDByName(model.Services, "shop_"+name))
}

func (s *shop) update(name string, edit func(*api.ContainerSpec)) {
	s.Helper()
	old := s.service(name)
	spec := model.Clone(old.GetSpec())
	edit(spec.GetTask().GetContainer())
	req := &api.UpdateServiceRequest{ServiceId: old.GetId(), ServiceVersion: old.GetMeta().GetVersion(), Spec: spec}
	if _, err := s.ops.UpdateService(s.Context(), req); err != nil {
		s.Fatal(err)
	}
}

func (s *shop) deploy(image string, names ...string) {
	s.Helper()
	for _, name := range names {
		s.update(name, func(c *api.ContainerSpec) { c.Image = image })
	}
}

// failWeb rolls web back as the orchestrator does.
func (s *shop) failWeb() {
	s.Helper()
	if _, err := s.state.Update(s.Context(), func(tx *store.Tx) error {
		web := model.Clone(s.service("web"))
		record := rollout.Of(tx.Snapshot(), web)
		web.Spec, web.SpecVersion, web.PreviousSpec = web.GetPreviousSpec(), orch.NextSpecVersion(web), nil
		rollout.Supersede(record, rollout.Start{Kind: rollout.AutomaticRollback, SpecVersion: web.GetSpecVersion().GetIndex(), Now: tx.Now()})
		if err := errors.Join(rollout.Save(tx, web, record), tx.Update(web)); err != nil {
			return err
		}
		return history.RecordRollbacks(tx)
	}); err != nil {
		s.Fatal(err)
	}
}

// after waits, and then checks the images of services, given as name and image in turn.
func (s *shop) after(d time.Duration, want ...string) {
	s.Helper()
	time.Sleep(d)
	synctest.Wait()
	for i := 0; i < len(want); i += 2 {
		if got := s.service(want[i]).GetSpec().GetTask().GetContainer().GetImage(); got != want[i+1] {
			s.Errorf("%s has %s, want %s", want[i], got, want[i+1])
		}
	}
}

func TestStackFollowsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t, "api", "earlier", "job", "late", "web")
		s.deploy("earlier:2", "earlier")
		time.Sleep(time.Hour)
		stop := s.lead()
		s.deploy("app:2", "api", "job", "web")
		s.failWeb()
		s.after(9*time.Second, "api", "app:2")
		s.deploy("app:2", "late") // the client is still sending services
		s.after(9*time.Second, "api", "app:2")
		stop()
		defer s.lead()()
		s.after(9*time.Second, "api", "app:2")
		s.after(2*time.Second, "api", "busybox:1", "late", "busybox:1", "job", "app:2", "earlier", "earlier:2")
		s.deploy("app:3", "api")
		s.after(time.Hour, "api", "app:3")
	})
}

func TestNewDeploymentCancels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t, "api", "web")
		defer s.lead()()
		s.deploy("app:2", "api", "web")
		s.failWeb()
		s.deploy("app:3", "web")
		s.after(time.Hour, "api", "app:2", "web", "app:3")
	})
}

// If one service cannot return, none does, and status says so until the next deployment.
func TestRefusalIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t, "api", "other", "web")
		defer s.lead()()
		made, err := s.ops.CreateSecret(t.Context(), &api.CreateSecretRequest{
			Spec: &api.SecretSpec{Annotations: &api.Annotations{Name: "key"}, Data: []byte("x")},
		})
		if err != nil {
			t.Fatal(err)
		}
		s.update("other", func(c *api.ContainerSpec) {
			c.Secrets = []*api.SecretReference{
				{SecretId: made.GetSecret().GetId(), SecretName: "key", Target: &api.SecretReference_File{File: &api.FileTarget{Name: "key"}}},
			}
		})
		time.Sleep(time.Hour)
		s.update("other", func(c *api.ContainerSpec) { c.Secrets = nil })
		fixture.SucceedRollouts(t, s.state)
		s.deploy("app:2", "api", "web")
		if _, err := s.ops.RemoveSecret(t.Context(), &api.RemoveSecretRequest{SecretId: made.GetSecret().GetId()}); err != nil {
			t.Fatal(err)
		}
		s.failWeb()
		s.after(time.Minute, "api", "app:2")
		reported := func() bool {
			return strings.Contains(strings.Join(health.Evaluate(health.Input{State: s.state.View()}, time.Now()).GetProblems(), "\n"),
				"service shop_web was rolled back, but the rest of stack shop was not: secret not found: key")
		}
		if !reported() {
			t.Errorf("the problems are %q", health.Evaluate(health.Input{State: s.state.View()}, time.Now()).GetProblems())
		}
		if s.deploy("app:3", "api"); reported() {
			t.Error("the problem outlasts a deployment")
		}
	})
}
