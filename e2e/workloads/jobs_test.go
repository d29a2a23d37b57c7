package workloads

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

const jobsStack = `
services:
  web:
    image: IMAGE
    command: [serve]
    environment: {GREETING: hello}
    secrets: [pw]
    volumes: ["data:/data"]
    networks: [back]
  db:
    image: IMAGE
    command: [serve]
    networks: [back]
    deploy:
      labels: {skep.reach: "web:80"}
  report:
    image: IMAGE
    entrypoint: [sh, -c, "echo report done"]
    networks: [back]
    deploy:
      mode: replicated-job
      replicas: 0
      labels: {skep.schedule: "*/4 * * * * *", skep.schedule.overlap: wait}
  yearly:
    image: IMAGE
    entrypoint: [sh, -c, "echo private output; exit 3"]
    networks: [back]
    deploy:
      mode: replicated-job
      replicas: 0
      restart_policy: {condition: none}
      labels: {skep.schedule: "0 0 29 2 *", skep.schedule.zone: Europe/Berlin}
networks:
  back:
    labels: {skep.closed: "true"}
volumes: {data: {}}
secrets: {pw: {file: pw.txt}}
`

// jobRun is a run as `skep --json runs` prints it.
type jobRun struct{ Number, State, Due json.RawMessage }

func runsOf(t *testing.T, s *harness.Swarm, node, job string) ([]jobRun, error) {
	t.Helper()
	out, err := s.Skep(t, node, "--json", "runs", job)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", out, err)
	}
	var list struct{ Runs []jobRun }
	return list.Runs, json.Unmarshal([]byte(out), &list)
}

// wantSuccess waits for a successful run that had not started before, and checks that no due time has started twice.
func wantSuccess(t *testing.T, s *harness.Swarm, node, job string) (number string) {
	t.Helper()
	var before []string
	listed := false
	harness.Eventually(t, time.Minute, "another run of "+job+" succeeds", func() error {
		list, err := runsOf(t, s, node, job)
		if err != nil {
			return err
		}
		for i, run := range list {
			if i > 0 && string(run.Due) >= string(list[i-1].Due) {
				t.Fatalf("run %s was due at %s, and run %s at %s", run.Number, run.Due, list[i-1].Number, list[i-1].Due)
			}
			if !listed {
				before = append(before, string(run.Number))
			} else if number == "" && strings.Contains(string(run.State), "SUCCEEDED") && !slices.Contains(before, string(run.Number)) {
				number = strings.Trim(string(run.Number), `"`)
			}
		}
		listed = true
		if number == "" {
			return fmt.Errorf("%s", list)
		}
		return nil
	})
	return number
}

// serveOnLoopback serves a handler on the loopback interface of some nodes.
func serveOnLoopback(t *testing.T, s *harness.Swarm, addr string, handler http.Handler, nodes ...string) {
	t.Helper()
	for _, node := range nodes {
		l, err := harness.ListenIn(t.Context(), s.Node(t, node).PID, addr)
		if err != nil {
			t.Fatal(err)
		}
		server := &httptest.Server{Listener: l, Config: &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute}}
		server.Start()
		t.Cleanup(server.Close)
	}
}

// webhook records the bodies that are posted to it, by path.
type webhook struct {
	mu     sync.Mutex
	bodies map[string]string
}

func (h *webhook) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.bodies[r.URL.Path] += r.Method + " " + string(body)
}

func (h *webhook) want(t *testing.T, path, text string) (all string) {
	t.Helper()
	harness.Eventually(t, 30*time.Second, path+" gets "+text, func() error {
		h.mu.Lock()
		defer h.mu.Unlock()
		all = h.bodies[path]
		return harness.Contains(all, text)
	})
	return all
}

// TestJobs covers schedules, one-off commands, notifications and followed tags on one swarm.
func TestJobs(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 3, 0)
	s.LoadImages(t)
	managers := s.ByRole("manager")
	hook := &webhook{bodies: map[string]string{}}
	serveOnLoopback(t, s, "127.0.0.1:8099", hook, managers...)
	p := s.NewProject(t, "shop", jobsStack)
	p.Write(t, "pw.txt", "sesame")
	p.Must(t, "", "notify add ops http://127.0.0.1:8099/hidden --heartbeat http://127.0.0.1:8099/hidden-beat", "signing key")
	p.Must(t, "", harness.DeployAndWait, "shop_report: scheduled")

	t.Run("schedule", func(t *testing.T) { jobSchedule(t, p) })
	t.Run("failed run", func(t *testing.T) { jobFailure(t, p, hook) })
	t.Run("command", func(t *testing.T) { jobCommand(t, p) })
	t.Run("streams", func(t *testing.T) { jobStreams(t, p) })
	t.Run("scoped user", func(t *testing.T) { jobScopedUser(t, s) })
	t.Run("follow", func(t *testing.T) { followTag(t, s, hook) })
	t.Run("leader change", func(t *testing.T) {
		leader, err := s.Leader(t, "m1")
		if err != nil {
			t.Fatal(err)
		}
		other := managers[(slices.Index(managers, leader)+1)%len(managers)]
		s.Dev(t, "kill", leader)
		s.Dev(t, "start", leader)
		wantSuccess(t, s, other, "shop_report")
		if n := strings.Count(hook.want(t, "/hidden", "run-failed"), `"code":"run-failed"`); n != 1 {
			t.Errorf("the failed run was announced %d times", n)
		}
	})
	t.Run("leave", func(t *testing.T) { leaveStopsTasks(t, p) })
}

func jobSchedule(t *testing.T, p *harness.Project) {
	number := wantSuccess(t, p.Swarm, "m1", "shop_report")
	p.Must(t, "", "pause shop_report", "schedule paused")
	p.Must(t, "", "runs shop_report "+number, "report done")
	// Docker's client returns although the job has tasks, and neither command starts a run or resumes the schedule.
	p.Docker(t, "m1", "stack", "deploy", "--resolve-image", "never", "-c", filepath.Join(p.Dir, "compose.yaml"), "shop")
	p.Docker(t, "m1", "service", "update", "--no-resolve-image", "--env-add", "A=1", "shop_report")
	p.Must(t, "", harness.DeployAndWait)
	p.Must(t, "", "explain shop_report", "the schedule is paused")
	p.Must(t, "", "runs shop_yearly", "no run yet", "-02-28 23:00:00 UTC")
	p.Must(t, "", "resume shop_report")
	p.WantProblem(t, "m1", 10*time.Second)

	create := []string{"service", "create", "--detach", "--no-resolve-image", "--name", "bad"}
	p.WantRefused(t, "m1", `the hour "25"`, append(create, "--mode", "global-job", "--label", "skep.schedule=0 25 * * *", testimage.V1)...)
	p.WantRefused(t, "m1", "only for jobs", append(create, "--label", "skep.schedule=@daily", testimage.V1)...)
	p.WantRefused(t, "m1", "skep.run cannot be set", append(create, "--label", "skep.run=shop_web", testimage.V1)...)
	old := p.NewProject(t, "old", "services: {cron: {image: IMAGE, deploy: {replicas: 0, labels: {swarm.cronjob.schedule: '@daily'}}}}")
	old.Must(t, "", harness.DeployAndWait, `skep.schedule="@daily"`)
}

func exitCode(err error) int {
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return exit.ExitCode()
	}
	return 0
}

func jobFailure(t *testing.T, p *harness.Project, hook *webhook) {
	if out, err := p.Skep(t, "", "run", "shop_yearly"); exitCode(err) != 3 || strings.Count(out, "private output") != 1 {
		t.Errorf("skep run: %v\n%s", err, out)
	}
	p.WantProblem(t, "m1", 10*time.Second, "job shop_yearly: run 1 failed", "non-zero exit (3)")
	if all := hook.want(t, "/hidden", "job shop_yearly: run 1 failed"); strings.Contains(all, "private") {
		t.Errorf("a notification has the output of a task: %s", all)
	}
	hook.want(t, "/hidden-beat", "GET")
	p.Must(t, "", "notify test ops", "accepted")
	for _, args := range [][]string{{"--json", "notify", "ls"}, {"--json", "audit", "ls"}} {
		if out, err := p.Skep(t, "", args...); err != nil || !strings.Contains(out, "ops") || strings.Contains(out, "hidden") {
			t.Errorf("skep %s must name the target, but not its URLs: %v\n%s", args, err, out)
		}
	}
}

func jobCommand(t *testing.T, p *harness.Project) {
	p.Must(t, "", "exec shop_web touch /data/mark")
	const script = "echo $GREETING $(cat /run/secrets/pw) $(ls /data); testapp get http://db/ && seq 2000; exit 7"
	out, err := p.Skep(t, "", "run", "--no-entrypoint", "shop_web", "--", "sh", "-c", script)
	if exitCode(err) != 7 || !strings.Contains(out, "hello sesame mark\n") || !strings.Contains(out, "\n2000\n") ||
		strings.Count(out, "\n1\n") != 1 {
		t.Errorf("skep run: %v\n%.600s", err, out)
	}
	if out, err := p.Skep(t, "", "run", "--no-entrypoint", "shop_web", "--", "/missing"); err == nil || !strings.Contains(out, "/missing") {
		t.Errorf("a missing program: %v\n%s", err, out)
	}
	if out, _ := p.Skep(t, "", "--json", "status"); strings.Contains(out, "job shop_web-run") || strings.Contains(out, "service shop_web-run") {
		t.Errorf("a failed command is a problem: %s", out)
	}
}

func jobScopedUser(t *testing.T, s *harness.Swarm) {
	dir := t.TempDir()
	as := func(user string, args ...string) (string, error) {
		return harness.Try(t, time.Minute, harness.SkepBinary(t), append([]string{
			"dev", "exec", "--name", s.Name, "m2", "--", "env", "-u", "DOCKER_HOST", "-u", "SKEP_HOST", "NO_PROXY=*", "DOCKER_CONFIG=" + dir,
			"DOCKER_CONTEXT=" + user, harness.SkepBinary(t),
		}, args...)...)
	}
	for user, stack := range map[string]string{"anna": "shop", "bert": "blog"} {
		file := filepath.Join(dir, user+".dockercontext")
		if out, err := s.Skep(t, "m1", "user", "add", user, "--role", "operator", "--stack", stack, "-o", file); err != nil {
			t.Fatal(out, err)
		}
		harness.Run(t, "docker", "--config", dir, "context", "import", user, file)
	}
	for _, c := range []struct{ user, command, want string }{
		{"anna", "run shop_web -- exit 4", "non-zero exit (4)"},
		{"anna", "run -i -e GREETING=anna --no-entrypoint shop_web -- env", "GREETING=anna"},
		{"anna", "runs shop_report", "succeeded"},
		{"anna", "resume shop_report", "schedule resumed"},
		{"anna", "run --cancel shop_yearly", "has no run in progress"},
		{"bert", "run --cancel shop_report", "not found"},
		{"anna", "notify ls", "permission denied"},
		{"bert", "run shop_web -- exit 4", "not found"},
		{"bert", "run shop_report", "not found"},
		{"bert", "runs shop_report", "not found"},
	} {
		if out, err := as(c.user, strings.Fields(c.command)...); !strings.Contains(out, c.want) {
			t.Errorf("%s: skep %s: %v\n%s\nwant %q", c.user, c.command, err, out, c.want)
		}
	}
	if out, err := s.Skep(t, "m1", "limit", "set", "shop", "--tasks", "4"); err != nil {
		t.Fatal(out, err)
	}
	if out, err := as("anna", "run", "shop_web", "--", "exit", "0"); err == nil || !strings.Contains(out, "limit") {
		t.Errorf("a command beyond the quota: %v\n%s", err, out)
	}
}

func followTag(t *testing.T, s *harness.Swarm, hook *webhook) {
	const image = "127.0.0.1:5099/hive/app:1"
	inner := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	var heads, gets atomic.Int32
	serveOnLoopback(t, s, "127.0.0.1:5099", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/manifests/1") && r.Method == http.MethodHead {
			heads.Add(1)
		} else if strings.Contains(r.URL.Path, "/manifests/") {
			gets.Add(1)
		}
		inner.ServeHTTP(w, r)
	}), s.ByRole("manager")...)
	door := httptest.NewServer(inner)
	defer door.Close()
	base := harness.SavedImage(t, s, "m1")
	push := func(version string) string {
		t.Helper()
		config, err := base.ConfigFile()
		if err != nil {
			t.Fatal(err)
		}
		config = config.DeepCopy()
		config.Config.Labels["ref"] = version
		img, err := mutate.ConfigFile(base, config)
		tag, tagErr := name.NewTag(strings.TrimPrefix(door.URL, "http://") + "/hive/app:1")
		if err := errors.Join(err, tagErr); err != nil {
			t.Fatal(err)
		}
		digest, err := img.Digest()
		if err := errors.Join(err, remote.Write(tag, img)); err != nil {
			t.Fatal(err)
		}
		return image + "@" + digest.String()
	}
	imageOf := func() string {
		return strings.TrimSpace(s.Docker(t, "m1", "service", "inspect", "-f", "{{.Spec.TaskTemplate.ContainerSpec.Image}}", "blog_web"))
	}
	first := push("first")
	p := s.NewProject(t, "blog", fmt.Sprintf(`
x-idle: &idle {image: %q, deploy: {replicas: 0, labels: {skep.follow: "@every 2s"}}}
services:
  web: {image: %[1]q, deploy: {update_config: {monitor: 1s}, rollback_config: {monitor: 1s}, labels: {skep.follow: "@every 2s"}}}
  a: *idle
  b: *idle
  c: *idle
`, first))
	p.Must(t, "", "deploy --wait")
	second := push("second")
	harness.Eventually(t, 30*time.Second, "the service follows", func() error { return harness.Contains(imageOf(), second) })
	p.Must(t, "", "deploy --wait")
	s.Docker(t, "m1", "stack", "deploy", "-c", filepath.Join(p.Dir, "compose.yaml"), "blog")
	if got := imageOf(); got != second {
		t.Errorf("after a redeployment, the image is %s, want %s", got, second)
	}
	p.Must(t, "", "history blog_web", "follow")

	s.Docker(t, "m1", "service", "rollback", "--detach", "blog_web")
	hook.want(t, "/hidden", "service blog_web")
	harness.Eventually(t, 30*time.Second, "the digest is not tried again", func() error {
		out, _ := p.Skep(t, "", "explain", "blog_web")
		return harness.Contains(out, "not tried again")
	})
	before, fetched, began := heads.Load(), gets.Load(), time.Now()
	harness.Eventually(t, 30*time.Second, "the tag is checked twice", func() error {
		if heads.Load() < before+2 {
			return errors.New("fewer requests")
		}
		return nil
	})
	if n, most := heads.Load()-before, int32(time.Since(began)/(2*time.Second))+1; n > most || gets.Load() != fetched {
		t.Errorf("four services cost %d HEAD and %d other requests in %v", n, gets.Load()-fetched, time.Since(began))
	}
}
