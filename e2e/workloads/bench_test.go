package workloads

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/node"
	"github.com/skep-dev/skep/internal/worker/runtime/fake"
)

// The tests in this file measure the figures of `make bench-workloads`. bench/features.md describes the method.

func skipUnlessBench(t *testing.T) {
	t.Helper()
	if os.Getenv("SKEP_BENCH") == "" {
		t.Skip("run by make bench-workloads")
	}
}

func logTimes(t *testing.T, what string, times []time.Duration) {
	t.Helper()
	slices.Sort(times)
	t.Logf("%s: median %.2f s, from %.2f to %.2f s in %d runs",
		what, times[len(times)/2].Seconds(), times[0].Seconds(), times[len(times)-1].Seconds(), len(times))
}

func TestBenchLoadStep(t *testing.T) {
	skipUnlessBench(t)
	s := newRoutedSwarm(t, 1, 1, "w1")
	const runs = 3
	// Each load needs 5.5 tasks, and so has enough with six.
	kinds := []struct {
		target, query string
		clients       int
		interval      time.Duration
	}{{"requests=4", "delay=200ms", 22, time.Millisecond}, {"cpus=0.05", "work=25ms", 11, time.Second}}
	for i, kind := range kinds {
		for run := range runs {
			s.createSite(t, fmt.Sprintf("web%d%d", i, run), 2, "skep.scale=2..10, "+kind.target, "skep.ready=http://:80/ready")
		}
	}
	time.Sleep(40 * time.Second) // new tasks are not measured at first
	for i, kind := range kinds {
		var times []time.Duration
		for run := range runs {
			name := fmt.Sprintf("web%d%d", i, run)
			time.Sleep(rand.N(5 * time.Second)) // a step may come at any time between two samples
			start := time.Now()
			stop := s.load(t, "https://"+name+".test/?"+kind.query, kind.clients, kind.interval)
			harness.Eventually(t, 2*time.Minute, "six tasks are ready", func() error {
				if tasks, err := s.Running(t, "m1", name); len(tasks) < 6 {
					time.Sleep(200 * time.Millisecond)
					return harness.Unexpected(fmt.Sprint(tasks), err)
				}
				return nil
			})
			times = append(times, time.Since(start))
			stop()
			s.Docker(t, "m1", "service", "rm", name)
		}
		logTimes(t, "from a load step to six ready tasks instead of two, by "+kind.target, times)
	}
}

func TestBenchWake(t *testing.T) {
	skipUnlessBench(t)
	s := newRoutedSwarm(t, 3, 1, "w1")
	s.createSite(t, "web", 0, "skep.scale=0..1", "skep.ready=http://:80/ready")
	var times []time.Duration
	for range 11 {
		time.Sleep(time.Second)
		s.WantRunning(t, "m1", "web", 0, time.Second)
		start := time.Now()
		if _, err := s.get(t.Context(), "https://web.test/"); err != nil {
			t.Fatal(err)
		}
		times = append(times, time.Since(start))
		s.putToSleep(t, "web")
	}
	logTimes(t, "from a request to the response of a woken service", times)
}

func TestBenchLeader(t *testing.T) {
	skipUnlessBench(t)
	const services, workers, period = 1000, 10, time.Minute
	s := harness.NewSwarm(t, 1, 0)
	joinSimulatedWorkers(t, s, workers)
	leader := s.Node(t, "m1")
	api := dockerClient(t, leader.Socket)
	create := func(name, label, value, script string, mode swarm.ServiceMode) {
		spec := swarm.ServiceSpec{
			Annotations: swarm.Annotations{Name: name, Labels: map[string]string{label: value}}, Mode: mode,
			TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: "localhost:5000/app:1", Args: []string{script}}},
		}
		if _, err := api.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: spec}); err != nil {
			t.Fatal(err)
		}
	}
	for i := range services {
		create(fmt.Sprint("web", i), workload.ScaleLabel, "2..10, cpus=0.5", "serve", swarm.ServiceMode{Replicated: new(swarm.ReplicatedService)})
		create(fmt.Sprint("job", i), workload.ScheduleLabel, fmt.Sprintf("%d * * * *", i%60), "exit 0 after 2s",
			swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: new(uint64(0)), TotalCompletions: new(uint64(0))}})
	}
	harness.Eventually(t, 5*time.Minute, "the last service is measured", func() error {
		time.Sleep(2 * time.Second)
		out, err := s.Skep(t, "m1", "explain", fmt.Sprint("web", services-1))
		if err != nil {
			return err
		}
		return harness.Contains(out, "they use 0.8 CPUs")
	})
	for range 3 {
		before := cpuTime(t, leader.PID)
		time.Sleep(period)
		t.Logf("the leader with %d schedules and %[1]d autoscaled services: %.2f %% of a core",
			services, 100*float64(cpuTime(t, leader.PID)-before)/float64(period))
	}
	if out := s.Docker(t, "m1", "service", "ps", fmt.Sprint("job", time.Now().UTC().Add(-period).Minute())); !strings.Contains(out, "Complete") {
		t.Errorf("the schedules do not run:\n%s", out)
	}
}

// cpuTime returns the CPU time that a process has used.
func cpuTime(t *testing.T, pid int) time.Duration {
	t.Helper()
	own, _ := harness.CPUTime(t, pid)
	return own
}

func dockerClient(t *testing.T, socket string) *client.Client {
	t.Helper()
	c, err := client.New(client.WithHost("unix://" + socket))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// lanNetwork is a wire.Network in the namespace of a test swarm's LAN.
type lanNetwork string

func (n lanNetwork) Listen(ctx context.Context, addr string) (l net.Listener, err error) {
	err = harness.InNetNS(string(n), func() error {
		l, err = new(net.ListenConfig).Listen(ctx, "tcp", addr)
		return err
	})
	return l, err
}

func (n lanNetwork) Dial(ctx context.Context, addr string) (c net.Conn, err error) {
	err = harness.InNetNS(string(n), func() error {
		c, err = new(net.Dialer).DialContext(ctx, "tcp", addr)
		return err
	})
	return c, err
}

// joinSimulatedWorkers drains the manager m1, and adds workers on the host that it returns.
func joinSimulatedWorkers(t *testing.T, s *harness.Swarm, workers int) *harness.ExternalHost {
	t.Helper()
	s.Docker(t, "m1", "node", "update", "--availability", "drain", s.NodeID(t, "m1", "m1"))
	host := s.NewExternalHost(t)
	join := client.SwarmJoinOptions{
		ListenAddr: "0.0.0.0:2377", RemoteAddrs: []string{s.Node(t, "m1").Addr + ":2377"},
		JoinToken: s.Docker(t, "m1", "swarm", "join-token", "-q", "worker"),
	}
	for i := range workers {
		if _, err := simulatedWorker(t, host, fmt.Sprint("w", i)).SwarmJoin(t.Context(), join); err != nil {
			t.Fatal(err)
		}
	}
	return host
}

// simulatedWorker runs a real node with a simulated runtime in this process. Each of its tasks uses 0.4 CPUs.
func simulatedWorker(t *testing.T, host *harness.ExternalHost, name string) *client.Client {
	t.Helper()
	dir, engine, start := t.TempDir(), fake.New(fake.Config{}), time.Now()
	socket := filepath.Join(dir, "api.sock")
	listener, err := new(net.ListenConfig).Listen(t.Context(), "unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	cpu := func([]string) map[string]float64 {
		list, _ := engine.List(t.Context()) // the fake does not fail
		used := map[string]float64{}
		for _, c := range list {
			used[c.Config.Labels["com.docker.swarm.task.id"]] = 0.4 * time.Since(start).Seconds()
		}
		return used
	}
	data, exec := filepath.Join(dir, "data"), filepath.Join(dir, "exec")
	release, err := node.Lock(data, exec)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() {
		defer release()
		defer listener.Close()
		done <- node.Run(t.Context(), node.Config{
			DataRoot: data, ExecRoot: exec, Listeners: []net.Listener{listener},
			Network: lanNetwork(host.NetNS), AdvertiseAddr: host.Addr.String(), Hostname: name, Version: "0.0.0+bench",
			Engine: engine, CPUSeconds: cpu, Log: slog.New(slog.DiscardHandler),
			Abilities: func() []string { return []string{netspec.PoliciesLabel + "=true", netspec.IsolatesLabel + "=true"} },
		})
	}()
	t.Cleanup(func() {
		if err := <-done; err != nil && !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v", name, err)
		}
	})
	return dockerClient(t, socket)
}
