package faults

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// soakService is a service whose containers report to the observer.
type soakService struct {
	name     string
	mode     string // replicated, global or replicated-job
	replicas int
	restart  string

	volume, stay, fence, health bool
}

// soakServices run beside web and single. Checks look for their names in what status reports, so the names are words
// that status does not use otherwise.
var soakServices = []soakService{
	{name: "ledger", mode: "replicated", replicas: 1, restart: "any", volume: true, stay: true, health: true},
	{name: "vault", mode: "replicated", replicas: 1, restart: "any", volume: true, stay: true, fence: true},
	{name: "basket", mode: "replicated", replicas: 1, restart: "on-failure", volume: true},
	{name: "catalog", mode: "replicated", replicas: 3, restart: "any", health: true},
	{name: "collector", mode: "global", restart: "on-failure"},
	{name: "oneshot", mode: "replicated", replicas: 1, restart: "none"},
	{name: "invoices", mode: "replicated-job", replicas: 2, restart: "on-failure"},
}

func soakServiceNamed(name string) soakService {
	for _, service := range soakServices {
		if service.name == name {
			return service
		}
	}
	return soakService{name: name}
}

func (v soakService) job() bool { return v.mode == "replicated-job" }

// permanent reports whether the service should always have a container.
func (v soakService) permanent() bool { return !v.job() && v.restart != "none" }

// nextVersion returns a version that no container has had, and makes it the one that a service should run.
func (s *soak) nextVersion(service string) string {
	s.updates++
	s.versions[service] = strconv.Itoa(s.updates)
	return s.versions[service]
}

func (s *soak) createService(v soakService) {
	args := []string{
		"service", "create", "-d", "--no-resolve-image", "--name", v.name, "--mode", v.mode, "--restart-condition", v.restart,
		"--restart-delay", "500ms",
		"--env", "SERVICE={{.Service.Name}}", "--env", "NODE={{.Node.Hostname}}", "--env", "VERSION=" + s.nextVersion(v.name),
		// Read-only, since a writable mount changes how the swarm treats a task.
		"--mount", "type=bind,readonly,source=" + s.sockets + ",target=/observer",
	}
	add := func(wanted bool, more ...string) {
		if wanted {
			args = append(args, more...)
		}
	}
	add(v.mode != "global", "--replicas", strconv.Itoa(v.replicas))
	add(v.job(), "--env", "WORK=10s")
	add(!v.job(), "--update-monitor", "2s")
	add(v.volume, "--mount", "type=volume,source="+v.name+",target=/data", "--env", "DATA=/data")
	add(v.volume, "--label", fmt.Sprint("skep.stay=", v.stay))
	add(v.fence, "--label", "skep.fence=true")
	add(v.health, "--health-cmd", "/bin/testapp get http://127.0.0.1/", "--health-interval", "2s", "--health-timeout", "20s",
		"--health-retries", "3", "--health-start-period", "5s")
	s.Docker(s.t, s.via, append(args, testimage.V1, "witness", "/observer/socket")...)
}

// recreate removes a service and creates it again at once, while its container still shuts down.
func (s *soak) recreate(service string) {
	s.forget(service)
	s.Docker(s.t, s.via, "service", "rm", service)
	s.createService(soakServiceNamed(service))
}

// update changes a service without waiting for its tasks.
func (s *soak) update(service string, flags ...string) {
	s.t.Helper()
	s.retry(slices.Concat([]string{"service", "update", "-d", "--no-resolve-image"}, flags, []string{service})...)
}

// retry repeats a docker command until the managers accept it, since the round's faults cause elections.
func (s *soak) retry(args ...string) {
	s.t.Helper()
	harness.Eventually(s.t, time.Minute, "docker "+strings.Join(args, " "), func() error {
		_, err := s.TryDocker(s.t, 20*time.Second, s.via, args...)
		return err
	})
}

// release starts a good update of services.
func (s *soak) release(services ...string) {
	for _, service := range services {
		s.forget(service)
		s.update(service, "--env-add", "VERSION="+s.nextVersion(service))
	}
}

// soakChange is what users do to the services just before the faults of a round begin.
type soakChange struct {
	name string
	do   func(*soak)
}

func soakChanges() []soakChange {
	return []soakChange{
		{"no change", func(*soak) {}},
		{"release", func(s *soak) { s.release("ledger", "vault", "basket", "catalog", "collector") }},
		{"release of the shop", (*soak).releaseShop},
		{"release paused by a user", (*soak).pausedRelease},
		{"release that exits", func(s *soak) { s.brokenRelease("exit") }},
		{"release that is unhealthy", func(s *soak) { s.brokenRelease("unhealthy") }},
		{"broken release repeated", func(s *soak) { s.brokenRelease("exit"); s.update("catalog") }},
		{"release without an image", func(s *soak) { s.impossibleRelease("--image", "skep.test/absent:1") }},
		{"release without a place", func(s *soak) { s.impossibleRelease("--reserve-memory", "100000G") }},
		{"removed and created again", func(s *soak) { s.recreate("ledger"); s.recreate("basket") }},
	}
}

func (s *soak) pausedRelease() {
	s.release("catalog")
	// The update may not have begun yet. It takes several health checks, so it cannot be over.
	harness.Eventually(s.t, time.Minute, "the update of catalog is paused", func() error {
		_, err := s.TrySkep(s.t, 20*time.Second, s.via, "pause", "catalog")
		return err
	})
}

// brokenRelease updates catalog to a version that fails, and waits until the update pauses. That costs one replica.
// The others have to survive the round.
func (s *soak) brokenRelease(how string) {
	s.bad, s.badIsPaused = "catalog", true
	s.update("catalog", "--env-add", "VERSION=broken", "--env-add", "BROKEN="+how)
	harness.Eventually(s.t, soakHealTimeout, "the update of catalog pauses", func() error {
		states, err := s.updateStates()
		if err != nil {
			return err
		}
		return harness.Contains(states["catalog"], "paused")
	})
	s.survivors = slices.DeleteFunc(s.survivors, func(r soakRun) bool { return r.Service == "catalog" && !r.alive() })
	good := slices.DeleteFunc(s.observer.live("catalog"), func(r soakRun) bool { return r.Version == "broken" })
	if want := soakServiceNamed("catalog").replicas - 1; len(good) < want {
		s.t.Errorf("a broken release left %d good replicas of catalog, want %d", len(good), want)
	}
}

// impossibleRelease updates ledger to a version that no node can start. Its container has to survive the round.
func (s *soak) impossibleRelease(flags ...string) {
	s.bad = "ledger"
	s.update("ledger", append(flags, "--env-add", "VERSION=impossible")...)
}

// updateStates returns the state of each service's last update; "" if it had none.
func (s *soak) updateStates() (map[string]string, error) {
	args := []string{"service", "inspect", "--format", "{{.Spec.Name}} {{with .UpdateStatus}}{{.State}}{{end}}", "web", "single"}
	args = append(args, "shop_web", soakDatabase)
	for _, v := range soakServices {
		if !v.job() {
			args = append(args, v.name)
		}
	}
	out, err := s.TryDocker(s.t, 20*time.Second, s.via, args...)
	if err != nil {
		return nil, err
	}
	states := map[string]string{}
	for line := range strings.Lines(out) {
		name, state, _ := strings.Cut(strings.TrimSpace(line), " ")
		states[name] = state
	}
	return states, nil
}

// checkConverged returns an error if the containers of a service differ from what it should run.
func (s *soak) checkConverged(v soakService) error {
	live, all := s.observer.live(v.name), s.observer.all(v.name)
	outdated := func(r soakRun) bool { return r.Version != s.versions[v.name] }
	want := v.replicas
	switch {
	case v.job():
		// An interrupted task exits with 0 too, and must not count as a completion.
		done := slices.DeleteFunc(all, func(r soakRun) bool { return outdated(r) || !r.done })
		if len(done) < want {
			return fmt.Errorf("%d of %d tasks of %s have finished their work", len(done), want, v.name)
		}
		want = 0
	case v.mode == "global":
		want = len(s.Nodes)
	case v.volume && len(live) == 1 && live[0].Volume != all[len(all)-1].Volume:
		return fmt.Errorf("%s runs on the volume that its replacement had taken over from", live[0])
	}
	if len(live) != want || slices.ContainsFunc(live, outdated) {
		return fmt.Errorf("%s should have %d containers of version %s, and has %v", v.name, want, s.versions[v.name], live)
	}
	return nil
}
