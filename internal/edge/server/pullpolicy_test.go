package server_test

import (
	"crypto/rand"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/edge/dockerapi/local"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/server"
	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/worker/runtime/fake"
)

// registrySwarm is a swarm whose node can reach a registry.
type registrySwarm struct {
	*testing.T

	engine *fake.Engine
	docker *client.Client
	skep   *skepclient.Client
}

func newRegistrySwarm(t *testing.T) *registrySwarm {
	t.Helper()
	d := newDaemon(t, false)
	d.found(t, true)
	must[*store.Snapshot](t)(d.state.Update(t.Context(), func(tx *store.Tx) error {
		return nil
	}))
	s := &registrySwarm{T: t, engine: fake.New(fake.Config{Registry: []fake.Image{{Ref: "example.test/other:1"}}})}
	node := local.New(local.Config{Engine: s.engine, Log: slog.New(slog.DiscardHandler), DaemonID: d.Facts().ID, DaemonName: d.Facts().Name})
	handler := newAPI(d, server.APIConfig{Local: node})
	lead(t, d, handler)
	transport := streaming{handler}
	s.docker = must[*client.Client](t)(client.New(
		client.WithHTTPClient(&http.Client{Transport: transport}), client.WithAPIVersion(httpapi.MaxVersion)))
	s.skep = skepclient.NewWithTransport("test", transport)
	return s
}

// build gives the node a new image of a name, and returns another name of it.
func (s *registrySwarm) build(image string) string {
	s.Helper()
	repository, _, _ := strings.Cut(image, ":")
	unique := repository + ":" + rand.Text()
	s.engine.AddImage(fake.Image{Ref: unique})
	if err := s.engine.Tag(s.Context(), unique, image); err != nil {
		s.Fatal(err)
	}
	return unique
}

// publish gives only the registry a new image of a name.
func (s *registrySwarm) publish(image string) {
	s.Helper()
	unique := s.build(image)
	if err := s.engine.Push(s.Context(), image, "", nil, nil); err != nil {
		s.Fatal(err)
	}
	for _, name := range []string{image, unique} {
		if _, err := s.engine.RemoveImage(s.Context(), name, true); err != nil {
			s.Fatal(err)
		}
	}
}

// deploy deploys services as the stack shop, and returns the output.
func (s *registrySwarm) deploy(services string, o deploy.Options) string {
	s.Helper()
	files := []string{clitest.WriteCompose(s.T, "services: {"+services+"}")}
	var out strings.Builder
	o.NoBuild, o.Out, o.Err = o.Build, &out, &out
	d := deploy.New(s.docker, s.skep, must[*compose.Stack](s.T)(compose.Load(s.Context(), compose.Options{Files: files, Name: "shop"})), o)
	if err := d.Prepare(s.Context()); err != nil {
		s.Fatal(err)
	}
	must[*skepv1.StackPlan](s.T)(d.Plan(s.Context()))
	if err := d.Start(s.Context()); err != nil {
		s.Fatal(err)
	}
	return out.String()
}

func (s *registrySwarm) imageOf(service string) string {
	s.Helper()
	found := must[client.ServiceInspectResult](s.T)(s.docker.ServiceInspect(s.Context(), "shop_"+service, client.ServiceInspectOptions{}))
	return found.Service.Spec.TaskTemplate.ContainerSpec.Image
}

func TestPullPolicyWhenTagMoves(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		tag, policy string
		resolve     deploy.Resolve
		updates     bool
	}{
		{tag: "17", updates: true},
		{tag: "17", policy: "always", updates: true},
		{tag: "17", policy: "always", resolve: deploy.ResolveChanged},
		{tag: "17", policy: "missing"},
		{tag: "17", policy: "missing", resolve: deploy.ResolveAlways, updates: true},
		{tag: "latest", policy: "missing"},
		{tag: "latest", policy: "never"},
		{tag: "latest", policy: "daily"},
		{tag: "17", policy: "refresh, pull_refresh_after: 1ns", updates: true},
	} {
		t.Run(c.tag+" "+c.policy+" "+string(c.resolve), func(t *testing.T) {
			t.Parallel()
			s, image := newRegistrySwarm(t), "example.test/db:"+c.tag
			db := "db: {image: '" + image + "'}"
			s.publish(image)
			s.deploy(db, deploy.Options{})
			first := s.imageOf("db")
			s.publish(image)
			if c.policy != "" {
				db = strings.Replace(db, "}", ", pull_policy: "+c.policy+"}", 1)
			}
			if out := s.deploy(db, deploy.Options{Resolve: c.resolve, Concurrency: 4}); (s.imageOf("db") != first) != c.updates {
				t.Errorf("the image was %s, and is %s:\n%s", first, s.imageOf("db"), out)
			}
		})
	}
}

func TestMissingFollowsTheFile(t *testing.T) {
	s := newRegistrySwarm(t)
	for _, image := range []string{"example.test/db:17", "example.test/db:18"} {
		s.publish(image)
		if s.deploy("db: {pull_policy: missing, image: '"+image+"'}", deploy.Options{}); !strings.HasPrefix(s.imageOf("db"), image+"@") {
			t.Errorf("the file names %s, and the service has %s", image, s.imageOf("db"))
		}
	}
}

func TestBuiltImageIsKept(t *testing.T) {
	const (
		image = "example.test/shop:1"
		stack = "web: {image: '" + image + "', build: .}, worker: {image: '" + image + "'}"
		more  = stack + ", mail: {image: '" + image + "'}"
	)
	s := newRegistrySwarm(t)
	s.publish(image)
	s.deploy(stack, deploy.Options{})
	published := s.imageOf("web")
	s.build(image)
	s.deploy(stack, deploy.Options{Build: true, Resolve: deploy.ResolveChanged})
	built := s.imageOf("web")
	if built == published || !strings.Contains(built, "@") {
		t.Fatalf("after the build, the service has %s", built)
	}
	for _, step := range []struct {
		services    string
		o           deploy.Options
		of, has, in string
	}{
		{stack, deploy.Options{}, "web", built, "--resolve-image always to use the registry's"},
		{stack, deploy.Options{Only: []string{"worker"}, Unattended: true}, "worker", built, "set `pull_policy: always`"},
		{more, deploy.Options{}, "mail", built, "keeping the image"},
		{more, deploy.Options{Only: []string{"web"}, Resolve: deploy.ResolveAlways}, "web", published, "replaces"},
		{more, deploy.Options{}, "web", published, "unchanged service shop_worker"},
		{"mail: {image: '" + image + "'}", deploy.Options{}, "mail", published, "the registry's image " + image + " replaces"},
		{strings.Replace(stack, "worker: {", "worker: {pull_policy: always, ", 1), deploy.Options{}, "worker", published, "replaces"},
	} {
		if out := s.deploy(step.services, step.o); s.imageOf(step.of) != step.has || !strings.Contains(out, step.in) {
			t.Fatalf("%s, %+v: %s has %s, want %s and %q:\n%s", step.services, step.o, step.of, s.imageOf(step.of), step.has, step.in, out)
		}
	}
}

// The leader logs the reason that the client has found in the plan.
func TestLeaderSaysWhy(t *testing.T) {
	s := newTeams(t)
	const job = "services: {migrate: {image: 'app:1', deploy: {mode: replicated-job}, environment: [PW=sesame]}}"
	s.wantResult(s.run(job, deploy.Options{}), "")
	c := s.run(strings.Replace(job, "sesame", "sesame2", 1), deploy.Options{})
	s.wantResult(c, "")
	if !strings.Contains(c.output(), "updated service shop_migrate\nservice shop_migrate runs again: environment PW changed\n") {
		t.Error(c.output())
	}
}
