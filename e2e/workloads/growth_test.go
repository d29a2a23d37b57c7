package workloads

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/health"
)

// The tests in this file measure the figures of `make bench-growth`. docs/benchmarks.md describes the method.

const (
	servicesPerStack = 5
	stacksPerTeam    = 10
	growthImage      = "localhost:5000/app:1@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
)

// releasedStack is the compose file of the stack whose releases are measured. Only web changes.
const releasedStack = `
services:
  web:
    image: %[1]s
    command: [serve]
    environment: {RELEASE: "%[2]d"}
    networks: [front, default]
    secrets: [token]
    deploy:
      labels: {skep.https: "shop.team0.test=80"}
      update_config: {monitor: %[3]s, order: start-first}
  db:
    image: %[1]s
    command: [serve]
    volumes: ["data:/data"]
    deploy:
      update_config: {monitor: 10ms}
networks:
  front: {external: true}
volumes:
  data:
secrets:
  token: {file: token}
`

// grownSwarm is a real leader with its router, and workers with a simulated runtime.
type grownSwarm struct {
	*harness.Swarm

	leader harness.Node
	api    *client.Client
	// netns and dir are where the member of team0 works: dir has the compose file and the docker context.
	netns, dir string
	stacks     int
	releases   int
}

func newGrownSwarm(t *testing.T) *grownSwarm {
	t.Helper()
	debug := "--daemon-arg=--debug=" + strconv.FormatBool(os.Getenv("SKEP_BENCH_PROFILES") != "")
	s := &grownSwarm{Swarm: harness.NewSwarm(t, 1, 0, debug), dir: t.TempDir()}
	s.leader = s.Node(t, "m1")
	s.api, s.netns = dockerClient(t, s.leader.Socket), joinSimulatedWorkers(t, s.Swarm, 10).NetNS
	s.EnableHTTPS(t, "m1")
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "--subnet", "172.30.0.0/16", "--label", netspec.SharedLabel+"=true", "front")
	s.setTeams(t, 1)
	s.skep(t, "user", "renew", "user0", "-o", filepath.Join(s.dir, "user0"))
	harness.Run(t, "docker", "--config", s.dir, "context", "import", "member", filepath.Join(s.dir, "user0"))
	if err := os.WriteFile(filepath.Join(s.dir, "token"), []byte("token"), 0o600); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, time.Minute, "the manager serves the member", func() error {
		_, err := s.asMember(t, "ls")
		return err
	})
	return s
}

func (s *grownSwarm) skep(t *testing.T, args ...string) string {
	t.Helper()
	out, err := s.Skep(t, "m1", args...)
	if err != nil {
		t.Fatalf("skep %q: %v\n%s", args, err, out)
	}
	return out
}

func (s *grownSwarm) asMember(t *testing.T, args ...string) (string, error) {
	t.Helper()
	command := []string{"--net=" + s.netns, "env", "SKEP_HOST=", "DOCKER_CONFIG=" + s.dir, "DOCKER_CONTEXT=member", harness.SkepBinary(t)}
	return harness.Try(t, 2*time.Minute, "nsenter", append(command, args...)...)
}

// setTeams applies a policy with a number of teams. Each has its stacks, a budget, a domain and a member.
func (s *grownSwarm) setTeams(t *testing.T, count int) {
	t.Helper()
	var teams, users, hosts []byte
	for n := range count {
		var stacks []string
		for i := range stacksPerTeam {
			stacks = append(stacks, fmt.Sprint("s", n*stacksPerTeam+i))
		}
		if n == 0 {
			stacks = append(stacks, "shop")
		}
		teams = fmt.Appendf(teams, "- {name: team%d, stacks: [%s], budget: {tasks: 1000}}\n", n, strings.Join(stacks, ", "))
		users = fmt.Appendf(users, "- {name: user%d, role: operator, teams: [team%[1]d]}\n", n)
		hosts = fmt.Appendf(hosts, "- {host: '*.team%d.test', team: team%[1]d}\n", n)
	}
	file := filepath.Join(s.dir, "policy.yaml")
	if err := os.WriteFile(file, fmt.Appendf(nil, "version: 1\nteams:\n%susers:\n%shosts:\n%s", teams, users, hosts), 0o600); err != nil {
		t.Fatal(err)
	}
	s.skep(t, "policy", "apply", file)
}

// grow adds stacks until the swarm has a number of services, and waits until they run.
func (s *grownSwarm) grow(t *testing.T, services int) {
	t.Helper()
	s.setTeams(t, services/servicesPerStack/stacksPerTeam)
	group, ctx := errgroup.WithContext(t.Context())
	group.SetLimit(32)
	for ; s.stacks < services/servicesPerStack; s.stacks++ {
		n := s.stacks
		if n == services/servicesPerStack*9/10 {
			group.Go(s.profile(ctx, fmt.Sprint("create-", services), 5*time.Second).Wait)
		}
		group.Go(func() error { return s.createStack(ctx, n) })
	}
	if err := group.Wait(); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, 10*time.Minute, "all services run", func() error {
		time.Sleep(2 * time.Second)
		return s.checkSettled(t.Context())
	})
}

// checkSettled fails if a service changes or has a problem. The workers are always behind with their networks, because
// they have none.
func (s *grownSwarm) checkSettled(ctx context.Context) error {
	overview, err := skepclient.New(s.api).Overview(ctx)
	if err != nil {
		return err
	}
	for _, p := range overview.GetDetails() {
		if p.GetCode() != problemcode.NetworkError {
			return errors.New(p.GetText())
		}
	}
	for _, v := range overview.GetServices() {
		if v.GetHealth() != health.Healthy && v.GetHealth() != health.Idle {
			return fmt.Errorf("%s is %s", v.GetName(), v.GetHealth())
		}
	}
	return nil
}

// createStack creates a network, a secret and five services with two revisions each: two with routes, one with a volume,
// one with a daily schedule and a plain one.
func (s *grownSwarm) createStack(ctx context.Context, n int) error {
	stack := fmt.Sprint("s", n)
	named := func(name string) swarm.Annotations {
		return swarm.Annotations{Name: stack + "_" + name, Labels: map[string]string{stackname.Label: stack}}
	}
	own, err := s.api.NetworkCreate(ctx, stack+"_default", client.NetworkCreateOptions{Driver: "overlay", Labels: named("").Labels})
	if err != nil {
		return err
	}
	secret, err := s.api.SecretCreate(ctx, client.SecretCreateOptions{Spec: swarm.SecretSpec{Annotations: named("token"), Data: []byte(stack)}})
	if err != nil {
		return err
	}
	for _, name := range []string{"web", "api", "db", "report", "worker"} {
		c := &swarm.ContainerSpec{Image: growthImage, Args: []string{"serve"}, Secrets: []*swarm.SecretReference{{
			SecretID: secret.ID, SecretName: stack + "_token", File: &swarm.SecretReferenceFileTarget{Name: "token", UID: "0", GID: "0", Mode: 0o400},
		}}}
		spec := swarm.ServiceSpec{
			Annotations:  named(name),
			TaskTemplate: swarm.TaskSpec{ContainerSpec: c, Networks: []swarm.NetworkAttachmentConfig{{Target: own.ID}}},
		}
		switch name {
		case "web", "api":
			spec.Labels[routes.Label] = fmt.Sprintf("%s-%s.team%d.test=80", stack, name, n/stacksPerTeam)
			spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "front"}}
		case "db":
			c.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: stack + "_data", Target: "/data"}}
		case "report":
			spec.Labels[workload.ScheduleLabel], c.Args = fmt.Sprintf("%d %d * * *", n%60, n/60%24), []string{"exit 0 after 1s"}
			spec.Mode.ReplicatedJob = &swarm.ReplicatedJob{MaxConcurrent: new(uint64(0)), TotalCompletions: new(uint64(0))}
		}
		if err := s.createWithRevision(ctx, spec); err != nil {
			return fmt.Errorf("%s: %w", spec.Name, err)
		}
	}
	return nil
}

func (s *grownSwarm) createWithRevision(ctx context.Context, spec swarm.ServiceSpec) error {
	created, err := s.api.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: spec})
	if err != nil {
		return err
	}
	spec.Labels["revision"] = "2"
	for {
		stored, err := s.api.ServiceInspect(ctx, created.ID, client.ServiceInspectOptions{})
		if err != nil {
			return err
		}
		_, err = s.api.ServiceUpdate(ctx, created.ID, client.ServiceUpdateOptions{Version: stored.Service.Version, Spec: spec})
		if err == nil || !strings.Contains(err.Error(), "out of sequence") {
			return err
		}
	}
}

// release deploys a new version of shop_web as the member of its team, and waits for the verdict.
func (s *grownSwarm) release(t *testing.T) {
	t.Helper()
	s.releaseMonitored(t, 10*time.Millisecond)
}

func (s *grownSwarm) releaseMonitored(t *testing.T, monitor time.Duration) {
	t.Helper()
	s.releases++
	file := filepath.Join(s.dir, "compose.yaml")
	if err := os.WriteFile(file, fmt.Appendf(nil, releasedStack, growthImage, s.releases, monitor), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := s.asMember(t, append(strings.Fields(harness.DeployAndWait), "--name", "shop", file)...); err != nil {
		t.Fatalf("release %d: %v\n%s", s.releases, err, out)
	}
}

// get requests a path from the leader's socket.
func (s *grownSwarm) get(ctx context.Context, path string) ([]byte, error) {
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", s.leader.Socket)
	}}
	defer transport.CloseIdleConnections()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://skep"+path, nil)
	if err != nil {
		return nil, err
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("GET %s: %s", path, response.Status)
	}
	return io.ReadAll(response.Body)
}

// profile begins a CPU profile of the leader, if SKEP_BENCH_PROFILES names a directory for it.
func (s *grownSwarm) profile(ctx context.Context, name string, period time.Duration) *errgroup.Group {
	var profiling errgroup.Group
	if dir := os.Getenv("SKEP_BENCH_PROFILES"); dir != "" {
		profiling.Go(func() error {
			profile, err := s.get(ctx, fmt.Sprintf("/debug/pprof/profile?seconds=%.0f", period.Seconds()))
			return cmp.Or(err, os.WriteFile(filepath.Join(dir, name+".prof"), profile, 0o600))
		})
	}
	return &profiling
}

// measure repeats an action for at least ten rounds and a period. It returns the median duration and the leader's
// mean CPU time.
func (s *grownSwarm) measure(t *testing.T, name string, period time.Duration, action func()) (took, cpu time.Duration) {
	t.Helper()
	profiling := s.profile(t.Context(), fmt.Sprint(name, "-", s.stacks*servicesPerStack), period)
	var times []time.Duration
	before := cpuTime(t, s.leader.PID)
	for begin := time.Now(); len(times) < 10 || time.Since(begin) < period; {
		start := time.Now()
		action()
		times = append(times, time.Since(start))
	}
	cpu = (cpuTime(t, s.leader.PID) - before) / time.Duration(len(times))
	if err := profiling.Wait(); err != nil {
		t.Fatal(err)
	}
	slices.Sort(times)
	return times[len(times)/2], cpu
}

// snapshotSize makes the leader write a snapshot, and returns its size in bytes.
func (s *grownSwarm) snapshotSize(t *testing.T) int64 {
	t.Helper()
	begin := time.Now()
	s.Docker(t, "m1", "swarm", "update", "--snapshot-interval", "1")
	defer s.Docker(t, "m1", "swarm", "update", "--snapshot-interval", "10000")
	var size int64
	harness.Eventually(t, time.Minute, "a snapshot is written", func() error {
		files, _ := filepath.Glob(filepath.Join(s.leader.Dir, "data", "swarm", "raft", "snap-*", "*.snap")) // the pattern is valid
		for _, file := range files {
			if info, err := os.Stat(file); err == nil && info.ModTime().After(begin) {
				size = info.Size()
				return nil
			}
		}
		return fmt.Errorf("snapshots: %q", files)
	})
	return size
}

// privateMB returns the leader's anonymous resident memory.
func (s *grownSwarm) privateMB(t *testing.T) int {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.leader.PID))
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(status), "RssAnon:")
	kilobytes, err := strconv.Atoi(strings.Fields(rest)[0])
	if err != nil {
		t.Fatal(err)
	}
	return kilobytes >> 10
}

// TestBenchGrowth measures one swarm at each size in SKEP_BENCH_SERVICES, which are multiples of 50.
func TestBenchGrowth(t *testing.T) {
	skipUnlessBench(t)
	s := newGrownSwarm(t)
	for size := range strings.SplitSeq(cmp.Or(os.Getenv("SKEP_BENCH_SERVICES"), "100,1000,10000"), ",") {
		services, err := strconv.Atoi(size)
		if err != nil {
			t.Fatal(err)
		}
		begin, before := time.Now(), cpuTime(t, s.leader.PID)
		s.grow(t, services)
		t.Logf("%d services: created in %.0f s, with %.0f s of CPU time", services, time.Since(begin).Seconds(),
			(cpuTime(t, s.leader.PID) - before).Seconds())
		s.release(t)
		for _, action := range []struct {
			name   string
			period time.Duration
			run    func()
		}{
			{"release", 15 * time.Second, func() { s.release(t) }},
			{"status", 2 * time.Second, func() { s.skep(t, "status") }},
			{"ls", 2 * time.Second, func() { s.skep(t, "ls") }},
			{"team-status", time.Second, func() {
				if out, err := s.asMember(t, "status"); err != nil {
					t.Fatalf("status: %v\n%s", err, out)
				}
			}},
			{"ls-stack", time.Second, func() { s.skep(t, "ls", "s1") }},
			{"ps-stack", time.Second, func() { s.skep(t, "ps", "s1") }},
			{"docker-stack-services", time.Second, func() { s.Docker(t, "m1", "stack", "services", "s1") }},
			{"docker-stack-ps", time.Second, func() { s.Docker(t, "m1", "stack", "ps", "s1") }},
			{"overview", 2 * time.Second, func() {
				if _, err := s.get(t.Context(), "/skep/v1/ui/overview"); err != nil {
					t.Fatal(err)
				}
			}},
		} {
			took, cpu := s.measure(t, action.name, action.period, action.run)
			t.Logf("%d services: %s takes %.0f ms, and %.0f ms of the leader's CPU time", services, action.name, took.Seconds()*1000, cpu.Seconds()*1000)
		}
		took, cpu := s.measure(t, "idle", idlePeriod(t), func() { time.Sleep(time.Second) })
		t.Logf("%d services: the idle leader uses %.1f %% of a core and %d MB; its snapshot has %.1f MB", services,
			100*cpu.Seconds()/took.Seconds(), s.privateMB(t), float64(s.snapshotSize(t))/1e6)
	}
}

// idlePeriod returns SKEP_BENCH_IDLE, by default a minute.
func idlePeriod(t *testing.T) time.Duration {
	t.Helper()
	period, err := time.ParseDuration(cmp.Or(os.Getenv("SKEP_BENCH_IDLE"), "1m"))
	if err != nil {
		t.Fatal(err)
	}
	return period
}

// TestBenchManyReleases measures the state while one service is released again and again.
func TestBenchManyReleases(t *testing.T) {
	skipUnlessBench(t)
	s := newGrownSwarm(t)
	for _, releases := range []int{1, 100, 250, 500, 750, 1000} {
		for s.releases < releases {
			s.release(t)
		}
		t.Logf("after %d releases, the snapshot has %d kB", releases, s.snapshotSize(t)/1000)
	}
}

// TestBenchVerdict measures the time from the verdict of a release until `skep deploy --wait` has exited.
func TestBenchVerdict(t *testing.T) {
	skipUnlessBench(t)
	s := newGrownSwarm(t)
	s.release(t)
	var times []time.Duration
	for range 21 {
		s.releaseMonitored(t, 300*time.Millisecond+rand.N(200*time.Millisecond))
		exited := time.Now()
		progress, err := skepclient.New(s.api).Rollout(t.Context(), &skepv1.GetRolloutRequest{ServiceId: "shop_web"})
		if err != nil {
			t.Fatal(err)
		}
		times = append(times, exited.Sub(progress.GetRollout().GetReplaced().AsTime()))
	}
	slices.Sort(times)
	t.Logf("from the verdict until the command has exited: median %v, from %v to %v", times[len(times)/2], times[0], times[len(times)-1])
}
