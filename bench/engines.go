package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/e2e/testimage"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// engine is a daemon under measurement, alone in a network namespace of its own.
type engine struct {
	name   string
	cmd    *exec.Cmd
	netns  string
	client *client.Client
	dir    string // appears in the command line of all its processes
	// volatile is a tmpfs that holds at least the exec root.
	volatile string
	// clean removes what the daemon leaves behind.
	clean func() error
}

// inMemory creates a directory on a tmpfs, like /run.
func inMemory(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "mode=755"); err != nil {
		return fmt.Errorf("mount %s: %w", dir, err)
	}
	return nil
}

// dockerEngine builds Docker Engine if necessary and returns the directory of its programs.
func (b *bench) dockerEngine(ctx context.Context) (string, error) {
	dir := filepath.Join(b.bin, "docker-engine-29")
	build := exec.CommandContext(ctx, "tools/docker-engine-29.sh", dir)
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build Docker Engine: %w: %s", err, out)
	}
	return dir, nil
}

// startEngine runs a daemon in a new network namespace until its API answers, makes it
// a swarm of one and loads the test image.
func (b *bench) startEngine(ctx context.Context, name string) (_ *engine, err error) {
	b.started++
	dir := filepath.Join(b.work, fmt.Sprint(name, b.started))
	state, volatile := filepath.Join(dir, "x"), filepath.Join(dir, "x")
	if name == skepInMemory {
		volatile = dir
	}
	if err := inMemory(volatile); err != nil {
		return nil, err
	}
	e := &engine{
		name: name, dir: dir, netns: fmt.Sprintf("skb-%s-%d", name, os.Getpid()), volatile: volatile, clean: func() error { return nil },
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, e.stop())
		}
	}()
	for _, args := range [][]string{{"netns", "add", e.netns}, {"-n", e.netns, "link", "set", "lo", "up"}} {
		if err := execute(ctx, "ip", args...); err != nil {
			return nil, err
		}
	}
	socket := filepath.Join(dir, "s.sock")
	switch name {
	case skepEngine, skepUserNS, skepInMemory, otherVersion:
		bin := b.programs(name)
		e.cmd = exec.Command("nsenter", "--net=/run/netns/"+e.netns, filepath.Join(bin, "skep"), "daemon",
			"--data-root", filepath.Join(dir, "d"), "--exec-root", state, "-H", "unix://"+socket, "--stop-tasks")
		e.clean = func() error {
			out, err := exec.Command(filepath.Join(bin, "skep"), "down", "--data-root", filepath.Join(dir, "d"), "--exec-root", state).
				CombinedOutput()
			if err != nil {
				return fmt.Errorf("skep down: %w: %s", err, out)
			}
			return nil
		}
	case dockerEngine:
		root, err := b.dockerEngine(ctx)
		if err != nil {
			return nil, err
		}
		e.cmd = exec.Command("nsenter", "--net=/run/netns/"+e.netns, filepath.Join(root, "dockerd"),
			"--data-root", filepath.Join(dir, "d"), "--exec-root", state, "-H", "unix://"+socket, "-p", filepath.Join(dir, "pid"))
		e.cmd.Env = append(os.Environ(), "PATH="+root+":"+os.Getenv("PATH")+":/usr/sbin:/sbin")
	default:
		return nil, fmt.Errorf("unknown engine %q", name)
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	e.cmd.Stdout, e.cmd.Stderr = log, log
	if err := e.cmd.Start(); err != nil {
		return nil, err
	}
	e.client, err = client.New(client.WithHost("unix://" + socket))
	if err != nil {
		return nil, err
	}
	if err := poll(ctx, time.Minute, func() error {
		_, err := e.client.Ping(ctx, client.PingOptions{})
		return err
	}); err != nil {
		text, _ := os.ReadFile(log.Name())
		return nil, fmt.Errorf("%s did not come up: %w\n%s", name, err, text[max(0, len(text)-2000):])
	}
	if _, err := e.client.SwarmInit(ctx, client.SwarmInitOptions{ListenAddr: "127.0.0.1:2377", AdvertiseAddr: "127.0.0.1"}); err != nil {
		return nil, fmt.Errorf("swarm init on %s: %w", name, err)
	}
	return e, b.load(ctx, e)
}

// imageFile returns an archive with the test image.
func (b *bench) imageFile(ctx context.Context) (string, error) {
	archive := filepath.Join(b.work, "image.tar")
	if _, err := os.Stat(archive); err == nil {
		return archive, nil
	}
	return archive, testimage.Write(ctx, archive)
}

// load puts the test image on an engine.
func (b *bench) load(ctx context.Context, e *engine) error {
	archive, err := b.imageFile(ctx)
	if err != nil {
		return err
	}
	f, err := os.Open(archive)
	if err != nil {
		return err
	}
	defer f.Close()
	result, err := e.client.ImageLoad(ctx, f)
	if err != nil {
		return err
	}
	defer result.Close()
	_, err = io.Copy(io.Discard, result)
	return err
}

// stop ends the daemon and its namespace.
func (e *engine) stop() error {
	var errs []error
	if e.cmd != nil && e.cmd.Process != nil {
		_ = e.cmd.Process.Signal(syscall.SIGTERM)
		done := make(chan struct{})
		go func() { _ = e.cmd.Wait(); close(done) }()
		select {
		case <-done:
		case <-time.After(40 * time.Second):
			errs = append(errs, e.cmd.Process.Kill())
			<-done
		}
	}
	errs = append(errs, e.clean(), syscall.Unmount(e.volatile, syscall.MNT_DETACH))
	return errors.Join(append(errs, execute(context.Background(), "ip", "netns", "del", e.netns))...)
}

// poll retries f until it succeeds or the timeout expires.
func poll(ctx context.Context, timeout time.Duration, f func() error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for begin := time.Now(); ; {
		err := f()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return errors.Join(ctx.Err(), err)
		case <-time.After(max(5*time.Millisecond, time.Since(begin)/40)): // the same relative precision for fast and slow engines
		}
	}
}

// service is the service that the benchmarks create: a program that ends on SIGTERM.
func service(name string, replicas uint64) swarm.ServiceSpec {
	return swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: name},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: testimage.V1}},
		Mode:         swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &replicas}},
	}
}

// run starts the usual service with that many tasks.
func (e *engine) run(ctx context.Context, name string, tasks int) error {
	spec := service(name, uint64(tasks))
	if e.name == skepUserNS {
		spec.Labels = map[string]string{containeropt.OptionLabel("userns"): containeropt.UserNSAuto}
	}
	return e.runSpec(ctx, spec)
}

// runSpec creates a replicated service and waits until the API counts all its tasks as running. It polls as `docker
// service ls` does: listing all tasks repeatedly would take a tenth of the CPU time.
func (e *engine) runSpec(ctx context.Context, spec swarm.ServiceSpec) error {
	name, tasks := spec.Name, int(*spec.Mode.Replicated.Replicas)
	if _, err := e.client.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: spec}); err != nil {
		return err
	}
	return poll(ctx, 3*time.Minute, func() error {
		list, err := e.client.ServiceList(ctx, client.ServiceListOptions{Filters: client.Filters{}.Add("name", name), Status: true})
		if err != nil {
			return err
		}
		running := 0
		for _, s := range list.Items {
			if s.Spec.Name == name && s.ServiceStatus != nil {
				running = int(s.ServiceStatus.RunningTasks)
			}
		}
		if running < tasks {
			return fmt.Errorf("%d of %d run", running, tasks)
		}
		return nil
	})
}
