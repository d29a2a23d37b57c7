package server_test

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// commandLine runs `skep deploy` against a swarm, and records its requests.
type commandLine struct {
	*teams

	host     string
	mu       sync.Mutex
	requests []string
}

func newCommandLine(t *testing.T) *commandLine {
	t.Helper()
	c := &commandLine{teams: newTeams(t)}
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c.mu.Lock()
		c.requests = append(c.requests, r.Method+" "+fakeswarm.Path(r))
		c.mu.Unlock()
		c.handler.ServeHTTP(w, r)
	}))
	t.Cleanup(front.Close)
	c.host = strings.Replace(front.URL, "http://", "tcp://", 1)
	return c
}

// start begins to deploy a file as the stack shop. result waits for the output, which ends with the error.
func (c *commandLine) start(file string, flags ...string) (result func() string) {
	args := append([]string{"deploy", "--name=shop", "--resolve-image=never", clitest.WriteCompose(c.T, file)}, flags...)
	done := make(chan string, 1)
	go func() {
		out, err := clitest.Run(c.T, c.host, args...)
		if err != nil {
			out += "error: " + err.Error()
		}
		done <- out
	}()
	return func() string { return <-done }
}

func (c *commandLine) sinceSubmission() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.requests[slices.Index(c.requests, "POST /skep/v1/stacks/shop/deployment")+1:])
}

// summary returns the newest one of the stack shop, or nil.
func (s *teams) summary() *skepv1.DeploymentSummary {
	return append(deployments.Summaries(s.d.state.View(), "shop"), nil)[0]
}

// awaitRollouts returns once the leader waits for the rollouts of the newest deployment.
func (s *teams) awaitRollouts() {
	s.Helper()
	wait(s.T, func() bool {
		lines, _ := s.d.progress.Get(s.summary().GetDeploymentId())
		return len(lines) > 0
	})
}

func (s *teams) wantNoDefinitions() {
	s.Helper()
	for r := range s.d.state.View().Below(model.DeploymentPartKind) {
		s.Errorf("%s is still stored", model.NameOf(r))
	}
}

func TestClientFollowsOneStream(t *testing.T) {
	c := newCommandLine(t)
	result := c.start("services: {web: {image: app:1, depends_on: [db], deploy: {replicas: 2}}, db: {image: db:1}}", "--wait")
	c.awaitRollouts()
	wait(t, func() bool { return strings.Contains(strings.Join(c.sinceSubmission(), " "), "/watch") })
	requests := c.sinceSubmission()
	fixture.SucceedRollouts(t, c.d.state)
	wantAll(t, result(), "created network shop_default\ncreated service shop_db\n", "shop_db: 1/1 running (converged)\ncreated service shop_web\n",
		"shop_db: 1/1 running (converged)\nshop_web: 2/2 running (converged)\n")
	path := "/skep/v1/stacks/shop/summaries/" + c.summary().GetId()
	isLog := func(request string) bool { return request == "POST "+path }
	requests = slices.DeleteFunc(requests, isLog)
	if !slices.Equal(requests, []string{"GET " + path + "/watch"}) {
		t.Errorf("while it waits, the client requests %q", requests)
	}
	for _, request := range c.sinceSubmission() {
		if strings.Contains(request, "/rollout") || strings.Contains(request, "/services/") || strings.Contains(request, "/tasks") {
			t.Errorf("the client requests %s", request)
		}
	}
}

func TestWaitReportsTheVerdict(t *testing.T) {
	c := newCommandLine(t)
	const job = "services: {migrate: {image: app:1, deploy: {mode: replicated-job}}}"
	result := c.start(job, "--wait", "--json")
	c.awaitRollouts()
	c.failThreeTimes(c.service("shop_migrate"))
	wantAll(t, result(), `"error": "service shop_migrate: `, "skep explain shop_migrate", `"rollouts": {`)
	wantAll(t, c.start(job, "--wait", "--timeout=100ms")(), "error: timed out before all services ran: shop_migrate: 0/1 complete")
}

func TestClientErrorsHaveCodes(t *testing.T) {
	const db = "{services: {db: {image: db, environment: {PW: '${PW:-admin}'}}}}"
	c := newCommandLine(t)
	values := filepath.Join(t.TempDir(), "values.env")
	if err := os.WriteFile(values, []byte("PW=hunter2"), 0o600); err != nil {
		t.Fatal(err)
	}
	c.start(db, "-d", "--env-file", values)()
	for _, step := range []struct {
		file, flags string
		state       deployments.State
		code        deployments.Code
	}{
		{"services: [", "--unattended --summary=invalid", deployments.Refused, deployments.CodeInvalidFiles},
		{"services: {web: {build: .}}", "", deployments.BuildFailed, deployments.CodeBuildFailed},
		{"services: {web: {image: a, deploy: {resources: {limits: {memory: 1k}}}}}", "", deployments.Refused, deployments.CodePlanRefused},
		{db, "--unattended --detach", deployments.Held, deployments.CodeNeedsConsent},
	} {
		out := c.start(step.file, strings.Fields(step.flags)...)()
		if got := c.summary(); got.GetState() != step.state || got.GetFailure().GetCode() != step.code {
			t.Errorf("want %v with %v, got %v with %v after:\n%s", step.state, step.code, got.GetState(), got.GetFailure(), out)
		}
	}
}

func TestDeploymentIsAuditedAsItsUser(t *testing.T) {
	s := newTeams(t)
	s.deploy("services: {old: {image: old:1}, web: {image: app:1}}")
	s.wantResult(s.run("services: {web: {image: app:2}}", deploy.Options{Prune: true}), "")
	for text, object := range map[string]string{"created service": "shop_web", "updated service": "shop_web", "removed service": "shop_old"} {
		records := must[*skepclient.Changes](t)(s.skep.SearchChanges(t.Context(), skepclient.ChangesOptions{Text: text})).Records
		isFound := false
		for _, r := range records {
			isFound = isFound || r.Object == object
			if r.Who != "user anna" || r.Role != "operator" || r.From != "192.0.2.7:1" {
				t.Errorf("%s: %+v", text, r)
			}
		}
		if !isFound {
			t.Errorf("no record says %s %s: %+v", text, object, records)
		}
	}
}

func TestLargeStackIsDeployedByTheLeader(t *testing.T) {
	for _, services := range []int{10, 28} { // of 100 KiB each, up to the limit
		s, file := newTeams(t), waitingShop
		for i := range services {
			file += fmt.Sprintf("  big%d: {image: app:1, environment: [A=%s], depends_on: [web]}\n", i, strings.Repeat("x", 100<<10))
		}
		s.submit(file)
		wait(t, func() bool { return strings.Contains(s.status().Waiting, "shop_migrate: 0/1 complete") })
		s.resign()
		s.complete()
		s.elect()
		s.awaitRollouts()
		if n := len(slices.Collect(s.d.state.View().ServicesOfStack("shop"))); n != services+2 {
			t.Errorf("%d of %d services are deployed: %+v", n, services+2, s.status())
		}
		s.wantNoDefinitions()
	}
}

func TestRedeploymentRestartsNothing(t *testing.T) {
	s := newTeams(t)
	s.deploy("services: {web: {image: app:1}}")
	s.edit("shop_web", func(spec *swarm.ServiceSpec) {
		spec.TaskTemplate.ForceUpdate = 7
		delete(spec.Labels, workload.DefaultsLabel)
	})
	version := s.service("shop_web").GetSpecVersion().GetIndex()
	s.submit("services: {web: {image: app:1}}")
	s.awaitRollouts()
	web, run := s.service("shop_web"), deployments.Find(s.d.state.View(), "shop", s.summary().GetDeploymentId())
	wantAll(t, fmt.Sprint(run.GetMessages()), "unchanged service shop_web: it gets Skep's defaults")
	if web.GetSpecVersion().GetIndex() != version || web.GetSpec().GetAnnotations().GetLabels()[workload.DefaultsLabel] == "" {
		t.Errorf("the service has become %v", web)
	}
	s.deploy("services: {web: {image: app:1, deploy: {replicas: 2}}}")
	if n := s.service("shop_web").GetSpec().GetTask().GetForceUpdate(); n != 7 {
		t.Errorf("a deployment has reset ForceUpdate to %d, which restarts every task", n)
	}
}

// guardedWeb creates a service with a route, and updates it with another image and a label.
func guardedWeb(t *testing.T, label, value string) *teams {
	t.Helper()
	s := newTeams(t)
	users := swarm.SecretSpec{Annotations: swarm.Annotations{Name: "site-users"}, Data: []byte("ann:$2y$05$" + strings.Repeat("a", 53))}
	must[client.SecretCreateResult](t)(s.docker.SecretCreate(t.Context(), client.SecretCreateOptions{Spec: users}))
	s.update(func(tx *store.Tx) error {
		return routes.Settings().Put(tx, rand.Reader, &skepv1.HTTPSSettings{Enabled: true, HttpPort: 80, HttpsPort: 443})
	})
	must[client.NetworkCreateResult](t)(s.docker.NetworkCreate(t.Context(), "front", client.NetworkCreateOptions{Driver: "overlay"}))
	spec := simpleService("web", 1)
	spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "front"}}
	spec.Labels = map[string]string{routes.Label: "shop.example.test=80"}
	must[client.ServiceCreateResult](t)(s.docker.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: spec}))
	fixture.SucceedRollouts(t, s.d.state)
	s.edit("web", func(spec *swarm.ServiceSpec) {
		spec.Labels[label], spec.TaskTemplate.ContainerSpec.Image = value, "app:2"
	})
	fixture.SucceedRollouts(t, s.d.state)
	return s
}

func TestDockerRollbackKeepsPassword(t *testing.T) {
	s := guardedWeb(t, routes.UsersLabel, "site-users")
	have := must[client.ServiceInspectResult](t)(s.docker.ServiceInspect(t.Context(), "web", client.ServiceInspectOptions{})).Service
	result := must[client.ServiceUpdateResult](t)(s.docker.ServiceUpdate(t.Context(), have.ID,
		client.ServiceUpdateOptions{Version: have.Version, Spec: have.Spec, Rollback: "previous"}))
	wantAll(t, strings.Join(result.Warnings, "\n"), "the password of web", "`skep rollback web REVISION --accept`")
	spec := s.service("web").GetSpec()
	if spec.GetAnnotations().GetLabels()[routes.UsersLabel] == "" || spec.GetTask().GetContainer().GetImage() == "app:2" {
		t.Errorf("after the rollback: %v", spec)
	}
}

func TestRollbackParameters(t *testing.T) {
	for _, o := range []*skepv1.RollbackOptions{{}, {Accept: true}, {KeepReplicas: true}} {
		s := guardedWeb(t, routes.AllowLabel, "192.0.2.0/24")
		s.edit("web", func(spec *swarm.ServiceSpec) { spec.Mode.Replicated.Replicas = new(uint64(3)) })
		must[*skepv1.ReturnToResponse](t)(s.skep.RollBackService(t.Context(), &skepv1.ReturnToRequest{ServiceId: "web", Number: 1, Options: o}))
		spec := s.service("web").GetSpec()
		isOpen := spec.GetAnnotations().GetLabels()[routes.AllowLabel] == ""
		if isOpen != o.GetAccept() || (model.Replicas(spec) == 3) != o.GetKeepReplicas() {
			t.Errorf("with {%v}: %v", o, spec)
		}
	}
}
