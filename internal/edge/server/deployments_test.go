package server_test

import (
	"context"
	"crypto/rand"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/control/deployer"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/deployplan"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/server"
	"github.com/skep-dev/skep/internal/platform/audit"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/slow"
)

const principalKey = "person-bin"

func (d *daemon) sendPrincipal(
	ctx context.Context, name string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	if data, err := proto.Marshal(wire.PrincipalOf(ctx)); d.principals && err == nil && len(data) > 0 {
		ctx = metadata.AppendToOutgoingContext(ctx, principalKey, string(data))
	}
	return invoke(ctx, name, req, reply, conn, opts...)
}

func receivePrincipal(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	p := new(skepv1.Person)
	if data := metadata.ValueFromIncomingContext(ctx, principalKey); len(data) > 0 && proto.Unmarshal([]byte(data[0]), p) == nil {
		ctx = wire.WithPrincipal(ctx, p)
	}
	return next(ctx, req)
}

// lead runs deployments, as a leader does, until stop is called or the test ends.
func lead(t *testing.T, d *daemon, handler *server.API) (stop func()) {
	t.Helper()
	d.principals = true
	ctx, cancel := context.WithCancel(t.Context())
	var group sync.WaitGroup
	group.Go(func() {
		_ = deployer.Deployer{State: d.state, Services: handler, Progress: &d.progress, Log: slog.New(slog.DiscardHandler)}.Run(ctx)
	})
	stop = func() {
		cancel()
		group.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// streaming is like httpapi.InProcess, but does not buffer the response to a watch.
type streaming struct{ handler http.Handler }

func (s streaming) RoundTrip(r *http.Request) (*http.Response, error) {
	const from = "192.0.2.7:1"
	if !strings.HasSuffix(r.URL.Path, "/watch") {
		return httpapi.InProcess(s.handler, &http.Request{RemoteAddr: from}).RoundTrip(r)
	}
	body, out := io.Pipe()
	w := &pipedResponse{ResponseRecorder: httptest.NewRecorder(), out: out, begun: make(chan struct{})}
	r = r.Clone(r.Context())
	r.RemoteAddr, r.Body = from, http.NoBody
	go func() {
		s.handler.ServeHTTP(w, r)
		w.begin()
		_ = out.Close()
	}()
	<-w.begun
	w.response.Body = body
	return w.response, nil
}

type pipedResponse struct {
	*httptest.ResponseRecorder

	out io.Writer
	// begun is closed once response has the status and the header.
	begun    chan struct{}
	response *http.Response
}

func (w *pipedResponse) begin() {
	if w.response == nil {
		w.response = &http.Response{StatusCode: w.Code, Header: w.Header().Clone()}
		close(w.begun)
	}
}

func (w *pipedResponse) Write(data []byte) (int, error) {
	w.begin()
	return w.out.Write(data)
}

// teams is a swarm in which anna operates the stack shop, and bert the stack blog.
type teams struct {
	*testing.T

	d       *daemon
	handler *server.API
	log     *audit.Log
	docker  *client.Client
	skep    *skepclient.Client
	// resign stops the deployer, until elect starts that of a new leader.
	resign func()
}

func newTeams(t *testing.T) *teams {
	t.Helper()
	log := must[*audit.Log](t)(audit.Open(audit.Config{Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}))
	var group sync.WaitGroup
	group.Go(func() { _ = log.Run(t.Context()) })
	t.Cleanup(group.Wait)
	s := &teams{T: t, d: newDaemon(t, true), log: log}
	s.handler = newAPI(s.d, server.APIConfig{Audit: log})
	s.elect()
	transport := streaming{s.handler}
	s.docker = must[*client.Client](t)(client.New(
		client.WithHTTPClient(&http.Client{Transport: transport}), client.WithAPIVersion(httpapi.MaxVersion)))
	s.skep = skepclient.NewWithTransport("test", transport)
	must[client.SwarmInitResult](t)(s.docker.SwarmInit(t.Context(), client.SwarmInitOptions{ListenAddr: "0.0.0.0:2377"}))
	s.setUser("anna", "operator", "shop", "anna")
	s.setUser("bert", "operator", "blog", "bert")
	return s
}

func (s *teams) elect() { s.resign = lead(s.T, s.d, s.handler) }

func (s *teams) update(fn func(*store.Tx) error) {
	s.Helper()
	must[*store.Snapshot](s.T)(s.d.state.Update(s.Context(), fn))
}

func (s *teams) setUser(name, role, stack, certificate string) {
	s.update(func(tx *store.Tx) error {
		return users.Put(tx, rand.Reader,
			&skepv1.User{Name: name, Role: role, Stacks: []string{stack}, Certificates: []*skepv1.UserCertificate{{Digest: certificate}}})
	})
}

// as returns a context whose requests a user makes.
func (s *teams) as(name string) context.Context {
	access, err := users.AccessOf(s.d.state.View(), &skepv1.Person{User: name, Certificate: name})
	return authz.WithSession(s.Context(), authz.User{Name: name, Certificate: name, Access: access, Err: err})
}

// planned returns anna's deployment of a file.
func (s *teams) planned(file string) *deploy.Deployment { return s.plannedWith(file, deploy.Options{}) }

func (s *teams) plannedWith(file string, o deploy.Options) *deploy.Deployment {
	s.Helper()
	path := filepath.Join(s.TempDir(), "compose.yaml")
	if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
		s.Fatal(err)
	}
	stack := must[*compose.Stack](s.T)(compose.Load(s.Context(), compose.Options{Files: []string{path}, Name: "shop"}))
	o.NoBuild, o.Resolve = true, deploy.ResolveNever
	d := deploy.New(s.docker, s.skep, stack, o)
	if err := d.Prepare(s.as("anna")); err != nil {
		s.Fatal(err)
	}
	must[*skepv1.StackPlan](s.T)(d.Plan(s.as("anna")))
	return d
}

func (s *teams) deploy(file string) {
	s.Helper()
	if err := s.planned(file).Start(s.as("anna")); err != nil {
		s.Fatal(err)
	}
}

func (s *teams) submit(file string) *skepv1.StartDeploymentResponse {
	s.Helper()
	return must[*skepv1.StartDeploymentResponse](s.T)(s.planned(file).Submit(s.as("anna"), "a plan"))
}

const waitingShop = `services:
  migrate: {image: app:2}
  web: {image: app:2, depends_on: {migrate: {condition: service_completed_successfully}}}
`

// start submits waitingShop, and returns when it waits for shop_migrate.
func (s *teams) start() {
	s.Helper()
	s.submit(waitingShop)
	wait(s.T, func() bool { return strings.Contains(s.status().Waiting, "shop_migrate: 0/1 complete") })
}

// complete ends the tasks of shop_migrate.
func (s *teams) complete() {
	s.update(func(tx *store.Tx) error {
		for _, task := range slices.Collect(tx.Snapshot().TasksByService(s.service("shop_migrate").GetId())) {
			task = model.Clone(task)
			task.Status.State = api.TaskState_COMPLETE
			if err := tx.Update(task); err != nil {
				return err
			}
		}
		return nil
	})
}

func (s *teams) status() *deployments.Status { return deployments.Of(s.d.state.View(), "shop") }

func (s *teams) service(name string) *api.Service {
	return s.d.state.View().Service(s.d.state.View().IDByName(model.Services, name))
}

func (s *teams) edit(name string, change func(*swarm.ServiceSpec)) {
	s.Helper()
	have := must[client.ServiceInspectResult](s.T)(s.docker.ServiceInspect(s.Context(), name, client.ServiceInspectOptions{})).Service
	change(&have.Spec)
	must[client.ServiceUpdateResult](s.T)(
		s.docker.ServiceUpdate(s.Context(), have.ID, client.ServiceUpdateOptions{Version: have.Version, Spec: have.Spec}))
}

func (s *teams) remove(name string) {
	s.Helper()
	must[client.ServiceRemoveResult](s.T)(s.docker.ServiceRemove(s.Context(), name, client.ServiceRemoveOptions{}))
}

// problem returns the text of the status problem about a deployment that a user sees, or "".
func (s *teams) problem(user string) string {
	view := must[*store.Snapshot](s.T)(scope.View(fixture.As(s.Context(), user), s.d.state.View()))
	for _, p := range health.Evaluate(health.Input{State: view}, time.Now()).GetDetails() {
		if p.GetCode() == "deployment-failed" {
			return p.GetText()
		}
	}
	return ""
}

func (s *teams) wantFailure(text string) {
	s.Helper()
	wait(s.T, func() bool { return s.status().Error != "" })
	if got := s.status(); !strings.Contains(got.Error, text) || got.Ended.IsZero() || !slices.Equal(got.Remaining, []string{"shop_web"}) {
		s.Fatalf("want a failure with %q, got %+v", text, got)
	}
}

const oldShop = "services: {migrate: {image: app:1}, web: {image: app:1}}"

func TestDeploymentSurvivesLeaderChange(t *testing.T) {
	s := newTeams(t)
	s.start()
	s.resign()
	notes := health.Evaluate(health.Input{State: s.d.state.View()}, time.Now()).GetNotes()
	if len(notes) == 0 || !strings.Contains(notes[0].GetText(), "stack shop is being deployed; not deployed yet: shop_web; ") {
		t.Errorf("the notes of status are %v", notes)
	}
	version := s.service("shop_migrate").GetSpecVersion().GetIndex()
	s.complete()
	s.elect()
	wait(t, func() bool { return s.status() == nil })
	if s.service("shop_migrate").GetSpecVersion().GetIndex() != version {
		t.Error("the new leader deployed shop_migrate again")
	}
	if list := history.Of(s.d.state.View(), s.service("shop_web").GetId()); len(list) != 1 || list[0].Who != "user anna" {
		t.Errorf("history of shop_web: %+v", list)
	}
	created := must[*skepclient.Changes](t)(s.skep.SearchChanges(t.Context(), skepclient.ChangesOptions{Text: "created service"})).Records
	if len(created) != 2 || created[1].Who != "user anna" || created[1].Role != "operator" || created[1].From != "192.0.2.7:1" {
		t.Errorf("audit records: %+v", created)
	}
}

// A write marks its service in the same transaction, and is refused once its deployment has ended.
func TestDeploymentWrites(t *testing.T) {
	s := newTeams(t)
	s.resign()
	s.submit(waitingShop)
	run := deployments.Records().Get(s.d.state.View(), "shop")
	create := func(name string) error {
		write := &deployplan.Write{Operation: deployplan.Create, Name: name, Spec: fixture.ShopService(name, "app:2", 1)}
		_, err := s.handler.WriteService(t.Context(), run, write)
		return err
	}
	if err := create("shop_migrate"); err != nil || !slices.Equal(s.status().Remaining, []string{"shop_web"}) {
		t.Fatalf("%v, %+v", err, s.status())
	}
	s.submit(oldShop)
	if err := create("shop_web"); err == nil || !strings.Contains(err.Error(), "the deployment has ended") {
		t.Errorf("a superseded deployment writes: %v", err)
	}
}

func TestDeploymentLosesPermissions(t *testing.T) {
	slow.Skip(t)
	for want, change := range map[string]func(*teams){
		"has the role viewer": func(s *teams) { s.setUser("anna", "viewer", "shop", "anna") },
		"was withdrawn":       func(s *teams) { s.setUser("anna", "operator", "shop", "other") },
		"outside the scope":   func(s *teams) { s.setUser("anna", "operator", "blog", "anna") },
		"user anna was removed": func(s *teams) {
			s.update(func(tx *store.Tx) error {
				return tx.Remove(model.Resources, tx.Snapshot().IDByName(model.Resources, model.UserKind+"/anna"))
			})
		},
	} {
		t.Run(want, func(t *testing.T) {
			s := newTeams(t)
			s.start()
			change(s)
			s.complete()
			s.wantFailure(want)
			if s.service("shop_web") != nil {
				t.Error("shop_web was deployed")
			}
		})
	}
}

func TestDeploymentRefusesChangedService(t *testing.T) {
	s := newTeams(t)
	s.deploy(oldShop)
	s.start()
	s.edit("shop_web", func(spec *swarm.ServiceSpec) { spec.Labels["a"] = "b" })
	s.complete()
	s.wantFailure("another client changed service shop_web")
	if own, other := s.problem("anna"), s.problem("bert"); !strings.Contains(own, "not deployed: shop_web") || other != "" {
		t.Errorf("anna sees %q, bert %q", own, other)
	}
	s.deploy(oldShop)
	if text := s.problem("anna"); text != "" {
		t.Errorf("after another deployment: %s", text)
	}
}

func TestDeploymentIsSuperseded(t *testing.T) {
	slow.Skip(t)
	for name, supersede := range map[string]func(*teams){
		"skep deploy": func(s *teams) { s.deploy("services: {migrate: {image: app:2}}") },
		"docker stack deploy": func(s *teams) {
			s.edit("shop_migrate", func(*swarm.ServiceSpec) {})
			if s.status() == nil {
				s.Error("an update of one service superseded the deployment")
			}
			s.edit("shop_web", func(*swarm.ServiceSpec) {})
		},
		"rollback": func(s *teams) {
			must[*skepv1.ReturnStackToResponse](s.T)(skepv1.NewHistoryClient(s.d.conn).ReturnStackTo(
				fixture.As(s.Context(), "anna"), &skepv1.ReturnStackToRequest{Stack: "shop", Number: 1}))
		},
		"service rollback": func(s *teams) {
			have := must[client.ServiceInspectResult](s.T)(s.docker.ServiceInspect(s.Context(), "shop_migrate", client.ServiceInspectOptions{}))
			must[client.ServiceUpdateResult](s.T)(s.docker.ServiceUpdate(s.Context(), "shop_migrate",
				client.ServiceUpdateOptions{Version: have.Service.Version, Spec: have.Service.Spec, Rollback: "previous"}))
		},
		"removal": func(s *teams) {
			s.remove("shop_web")
			s.wantFailure("removed service shop_web")
			s.remove("shop_migrate")
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTeams(t)
			s.deploy(oldShop)
			s.start()
			supersede(s)
			if s.status() != nil || s.service("shop_web").GetSpec().GetTask().GetContainer().GetImage() == "app:2" {
				t.Errorf("the deployment goes on: %+v", s.status())
			}
		})
	}
}

func TestDeploymentOfAnotherTeam(t *testing.T) {
	s := newTeams(t)
	s.start()
	spec := simpleService("shop_evil", 1)
	spec.Labels = map[string]string{"com.docker.stack.namespace": "shop"}
	req := skepclient.DeploymentRequest{Services: []skepclient.DeploymentService{{Key: "evil", Spec: spec}}}
	_, started := s.skep.StartDeployment(s.as("bert"), "shop", req)
	_, disguised := s.skep.StartDeployment(s.as("bert"), "blog", req)
	_, canceled := s.skep.CancelDeployment(s.as("bert"), "shop")
	id := deployments.Records().Get(s.d.state.View(), "shop").GetId()
	if read, err := s.skep.Deployment(s.as("bert"), &skepv1.GetDeploymentRequest{Stack: "shop", Id: id}); err == nil {
		t.Errorf("bert reads %v", read)
	}
	if started == nil || disguised == nil || canceled == nil || s.status().Who != "user anna" {
		t.Errorf("start: %v; in another stack: %v; cancel: %v; %+v", started, disguised, canceled, s.status())
	}
	for user, want := range map[string]int{"anna": 1, "bert": 0} {
		list := must[*api.ListResourcesResponse](t)(api.NewControlClient(s.d.conn).ListResources(fixture.As(t.Context(), user),
			&api.ListResourcesRequest{Filters: &api.ListResourcesRequest_Filters{Kind: model.DeploymentKind}})).GetResources()
		if len(list) != want || want > 0 && list[0].GetPayload() != nil {
			t.Errorf("%s lists %v", user, list)
		}
	}
}

func TestEmptyDeploymentExpires(t *testing.T) {
	s := newTeams(t)
	s.deploy(oldShop)
	s.update(func(tx *store.Tx) error {
		for _, stack := range []string{"shop", "blog"} {
			d := &skepv1.Deployment{Id: stack, Stack: stack}
			deployments.Fail(tx, d, deployments.NewFailure(deployments.CodeOvertaken, ""))
			if err := deployments.Put(tx, rand.Reader, d); err != nil {
				return err
			}
		}
		return deployments.Expire(tx, time.Hour)
	})
	recent := len(deployments.All(s.d.state.View()))
	s.update(func(tx *store.Tx) error { return deployments.Expire(tx, 0) })
	if left := deployments.All(s.d.state.View()); recent != 2 || len(left) != 1 || left[0].Stack != "shop" {
		t.Errorf("%d recent ones were kept, and then %+v", recent, left)
	}
}

// The form that starts a deployment reports a failure that follows at once.
func TestDeploymentFailsInForm(t *testing.T) {
	b, _, _ := withPages(t)
	form, _ := b.plan(url.Values{"action": {"deploy"}, "file": {"name: shop\n" + waitingShop}})
	var group sync.WaitGroup
	defer group.Wait()
	group.Go(func() {
		for at := b.state.Follow(); deployments.Of(at.Snapshot(), "shop") == nil; {
			if _, _, err := at.Next(t.Context()); err != nil {
				return
			}
		}
		_, _ = b.state.Update(t.Context(), func(tx *store.Tx) error {
			d := deployments.Records().Get(tx.Snapshot(), "shop")
			deployments.Fail(tx, d, deployments.NewFailure(deployments.CodeTaskCannotRun, "shop_migrate", "it broke"))
			return deployments.Put(tx, rand.Reader, d)
		})
	})
	_, page, _ := b.do("POST", "apply", form)
	b.wants(page, "it broke")
}
