package server_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// deployClient is one `skep deploy` of anna.
type deployClient struct {
	*deploy.Deployment

	interrupt context.CancelFunc
	result    func() error // waits for its end

	mu  sync.Mutex
	out strings.Builder
}

func (c *deployClient) Write(data []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.out.Write(data)
}

func (c *deployClient) output() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.out.String()
}

func (s *teams) run(file string, o deploy.Options) *deployClient {
	s.Helper()
	c := new(deployClient)
	o.Out, o.Err = c, c
	o.NewProgress = func() deploy.Progress { return func(lines []string) { _, _ = c.Write([]byte(lines[0] + "\n")) } }
	ctx, cancel := context.WithCancel(s.as("anna"))
	done := make(chan error, 1)
	c.Deployment, c.interrupt, c.result = s.plannedWith(file, o), cancel, sync.OnceValue(func() error { return <-done })
	go func() { done <- c.Run(ctx, "") }()
	s.Cleanup(func() { cancel(); _ = c.result() })
	return c
}

// waiting runs waitingShop, and returns when the client shows that it waits for shop_migrate.
func (s *teams) waiting() *deployClient {
	s.Helper()
	c := s.run(waitingShop, deploy.Options{})
	wait(s.T, func() bool { return strings.Contains(c.output(), "shop_migrate: 0/1 complete") })
	return c
}

func (s *teams) wantResult(c *deployClient, text string) {
	s.Helper()
	if err := c.result(); (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		s.Fatalf("want the error %q, got %v after:\n%s", text, err, c.output())
	}
}

func (s *teams) wantInterrupted(c *deployClient, text string) {
	s.Helper()
	if err := c.result(); !errors.Is(err, context.Canceled) || !strings.Contains(c.output(), text) {
		s.Fatalf("want %q, got %v after:\n%s", text, err, c.output())
	}
}

func (s *teams) stackRevisions() int { return len(history.OfStack(s.d.state.View(), "shop")) }

func TestIdenticalDeploymentJoins(t *testing.T) {
	s := newTeams(t)
	first := s.waiting()
	leaves, stays := s.waiting(), s.waiting()
	leaves.interrupt()
	s.wantInterrupted(leaves, "the deployment continues")
	s.resign()
	s.elect()
	s.complete()
	for _, c := range []*deployClient{first, stays} {
		s.wantResult(c, "")
		out := c.output()
		if strings.Count(out, "created service") != 2 || strings.Contains(out, "joining") != (c == stays) ||
			c.ServiceIDs()["web"] != s.service("shop_web").GetId() {
			t.Errorf("the services are %v after:\n%s", c.ServiceIDs(), out)
		}
	}
	if s.status() != nil || s.stackRevisions() != 1 {
		t.Errorf("%d revisions, and the record %+v", s.stackRevisions(), s.status())
	}
}

func TestInterruptCancelsDeployment(t *testing.T) {
	s := newTeams(t)
	first, joined := s.waiting(), s.waiting()
	first.interrupt()
	s.wantInterrupted(first, "not deployed: shop_web")
	s.wantResult(joined, "user anna stopped it")
	if s.status() != nil || s.service("shop_web") != nil {
		t.Errorf("after %v: %+v", first.result(), s.status())
	}
	retry := s.waiting()
	s.complete()
	s.wantResult(retry, "")
	if list := history.OfStack(s.d.state.View(), "shop"); len(list) != 1 || list[0].Incomplete {
		t.Errorf("after the retry, the revisions are %+v", list)
	}
}

func TestOtherDeploymentReplaces(t *testing.T) {
	s := newTeams(t)
	first := s.waiting()
	s.wantResult(s.run(oldShop, deploy.Options{}), "")
	s.wantResult(first, "user anna started another one")
	if list := history.OfStack(s.d.state.View(), "shop"); len(list) != 2 || !list[1].Incomplete {
		t.Errorf("the revision of the first deployment is not marked: %+v", list)
	}
}

// Two deployments are two revisions, even if they follow each other at once and change different services.
func TestDeploymentsAreRevisions(t *testing.T) {
	s := newTeams(t)
	for i, file := range []string{
		oldShop, "services: {migrate: {image: app:2}, web: {image: app:1}}", "services: {migrate: {image: app:2}, web: {image: app:2}}",
	} {
		s.wantResult(s.run(file, deploy.Options{}), "")
		if s.stackRevisions() != i+1 {
			t.Fatalf("%d deployments have made %d revisions", i+1, s.stackRevisions())
		}
	}
	s.edit("shop_migrate", func(spec *swarm.ServiceSpec) { spec.Labels["a"] = "b" })
	if s.stackRevisions() != 4 {
		t.Errorf("a change through Docker's API has joined a deployment")
	}
}

func TestLeaderPrunes(t *testing.T) {
	s := newTeams(t)
	s.deploy("services: {old: {image: app:1}}")
	c := s.run("services: {new: {image: app:1}}", deploy.Options{Prune: true})
	s.wantResult(c, "")
	if !strings.HasSuffix(c.output(), "removed service shop_old\ncreated service shop_new\n") || s.service("shop_old") != nil {
		t.Errorf("output:\n%s", c.output())
	}
}

// Status reports only the failures that no client has seen.
func TestClientDismissesFailure(t *testing.T) {
	s := newTeams(t)
	c := s.run(waitingShop, deploy.Options{Timeout: 50 * time.Millisecond})
	s.wantResult(c, "service web depends on it, and was not deployed")
	if rollouts := c.Rollouts(s.as("anna")); len(rollouts) != 1 || rollouts["migrate"].GetId() != 1 {
		t.Errorf("the rollouts are %v", rollouts)
	}
	if text := s.problem("anna"); text != "" {
		t.Error(text)
	}
}

func TestDeploymentResultHasRollouts(t *testing.T) {
	s := newTeams(t)
	s.deploy(oldShop)
	id := s.submit("services: {web: {image: app:2}, migrate: {image: app:1}}").GetId()
	wait(t, func() bool { return s.status() == nil })
	request := &skepv1.GetDeploymentRequest{Stack: "shop", Id: id}
	services := must[*skepv1.GetDeploymentResponse](t)(s.skep.Deployment(s.as("anna"), request)).GetDeployment().GetServices()
	if len(services) != 2 || slices.ContainsFunc(services, func(got *skepv1.DeploymentService) bool {
		changed := got.GetName() == "shop_web"
		return got.GetBeganRollout() != changed || got.GetSkipped() == changed || (got.GetRolloutId() == 2) != changed ||
			got.GetPosition() == 0
	}) {
		t.Errorf("got %v", services)
	}
	s.wantNoDefinitions()
	s.update(func(tx *store.Tx) error { return deployments.Expire(tx, 0) })
	for r := range s.d.state.View().Below(model.EndedDeploymentsKind) {
		t.Errorf("%s has not expired", model.NameOf(r))
	}
}
