package main

import (
	"context"
	"errors"
	"time"

	"github.com/moby/moby/client"
	"golang.org/x/sync/errgroup"
)

// replicas is how many containers start and are removed at once.
const replicas = 60

// atOnce is the concurrency of the contestants without a swarm. Higher values are slower on two cores.
const atOnce = 8

// contestant is an engine or runtime whose start times are compared.
type contestant interface {
	// up starts all replicas and returns when they run, down removes them.
	up(ctx context.Context, name string) error
	down(ctx context.Context, name string) error
	// cpu returns the CPU time that its programs have used so far, or nil if that is unknown.
	cpu() (map[string]time.Duration, error)
	// stop ends what was started for the contestant.
	stop() error
}

// The names of contestants in the flag -engines.
const (
	skepEngine     = "skep"
	otherVersion   = "other"  // the binaries in the directory -against
	skepUserNS     = "userns" // Skep, with a user namespace for each task
	skepInMemory   = "memory" // Skep with its data root on a tmpfs, where flushes cost nothing
	dockerEngine   = "docker"
	onlyContainerd = "containerd"
	onlyRuntime    = "runtime"
)

// contest starts a contestant.
func (b *bench) contest(ctx context.Context, name string) (contestant, error) {
	switch name {
	case onlyContainerd:
		return b.startPlainContainerd(ctx)
	case onlyRuntime:
		return b.newPlainRuntime(ctx)
	}
	return b.startEngine(ctx, name)
}

func (e *engine) up(ctx context.Context, name string) error {
	return e.run(ctx, name, replicas)
}

// down removes the service and waits until no container is left.
func (e *engine) down(ctx context.Context, name string) error {
	if _, err := e.client.ServiceRemove(ctx, name, client.ServiceRemoveOptions{}); err != nil {
		return err
	}
	return poll(ctx, 3*time.Minute, func() error {
		left, err := e.client.ContainerList(ctx, client.ContainerListOptions{All: true})
		if err != nil {
			return err
		}
		if len(left.Items) > 0 {
			return errors.New("containers are left")
		}
		return nil
	})
}

func (e *engine) cpu() (map[string]time.Duration, error) { return cpuBelow(e.dir) }

func (p *plainContainerd) cpu() (map[string]time.Duration, error) { return cpuBelow(p.dir) }
func (p *plainRuntime) cpu() (map[string]time.Duration, error)    { return nil, nil }

// eachReplica runs f for every replica, atOnce at a time.
func eachReplica(f func(i int) error) error {
	var group errgroup.Group
	group.SetLimit(atOnce)
	for i := range replicas {
		group.Go(func() error { return f(i) })
	}
	return group.Wait()
}
