package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"golang.org/x/sync/errgroup"
)

// webApp is a copy of examples/webapp on a laptop, with a swarm of Skep or Docker Engine.
type webApp struct {
	*laptop

	dir     string
	manager *client.Client
	// commands build and deploy it.
	commands [][]string
}

// webAppRelease holds the times of one release, in seconds.
type webAppRelease struct{ delivered, complete, starting float64 }

// webapp measures a release of examples/webapp from a laptop.
func (b *bench) webapp(ctx context.Context) (err error) {
	c, err := b.newCluster(ctx, 1, 2)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	apps, err := b.newWebApps(ctx, c)
	if err != nil {
		return err
	}
	delivered, complete, starting, sent := map[string][]float64{}, map[string][]float64{}, map[string][]float64{}, map[string][]float64{}
	for round := range releaseRounds + 1 {
		for _, name := range []string{skepEngine, dockerEngine} {
			var r webAppRelease
			usage := apps[name].Measure(func() { r, err = apps[name].release(ctx) })
			if err != nil {
				return fmt.Errorf("%s, release %d: %w", name, round, err)
			}
			if round > 0 { // the first creates the stack
				delivered[name], complete[name] = append(delivered[name], r.delivered), append(complete[name], r.complete)
				starting[name], sent[name] = append(starting[name], r.starting), append(sent[name], float64(usage.Sent)/1000)
			}
		}
	}
	b.compare("webapp, delivery", "", "s", delivered, lessIsBetter)
	b.compare("webapp, release", ">= 2", "s", complete, lessIsBetter)
	b.compare("webapp, sent by the laptop", "", "kB", sent, lessIsBetter)
	b.add(row{
		floorRow + "webapp, release", ratio(complete[dockerEngine], starting[skepEngine]), "x",
		"the replicas' own start on Skep: " + spread(starting[skepEngine]) + " s", "",
	})
	return nil
}

// newWebApps adds a swarm of Docker Engines and a laptop with its own engine to a cluster.
func (b *bench) newWebApps(ctx context.Context, c *cluster) (map[string]*webApp, error) {
	engines, err := b.addDockerSwarm(ctx, c, len(c.nodes))
	if err != nil {
		return nil, err
	}
	own, err := b.addDocker(ctx, c, len(engines))
	if err != nil {
		return nil, err
	}
	dir, image, manager := filepath.Join(b.work, "webapp"), c.registry+"/webapp", engines[0].Addr+":2375"
	plugins, buildx := filepath.Join(b.work, "laptop", "cli-plugins"), filepath.Join(b.bin, "clients/bin/docker-buildx")
	if err := cmp.Or(os.CopyFS(dir, os.DirFS("examples/webapp")), writeDockerStack(dir, image), os.MkdirAll(plugins, 0o755),
		os.Symlink(buildx, filepath.Join(plugins, "docker-buildx")),
		c.prepareWebApp(ctx, engines, own, image, buildx), execute(ctx, "ip", "-n", own.NetNS, "link", "del", "eth0")); err != nil {
		return nil, err
	}
	l, err := newLaptop(ctx, c.dev, own.NetNS, b.work)
	if err != nil {
		return nil, err
	}
	c.undo = append(c.undo, l.close)
	l.env = append(l.env, "DOCKER_CONFIG="+filepath.Dir(plugins), "DOCKER_HOST=unix://"+own.Socket, "COMPOSE_PROJECT_NAME=webapp")
	return map[string]*webApp{
		skepEngine: {l, dir, c.nodes[0].client, [][]string{{c.skep, "deploy", "--detach"}}},
		dockerEngine: {l, dir, engines[0].client, [][]string{
			{"docker", "buildx", "build", "--tag", image, "."},
			{"docker", "push", image},
			{"docker", "-H", "tcp://" + manager, "stack", "deploy", "--detach", "-c", "docker.yaml", "webapp"},
		}},
	}, cmp.Or(l.reach(ctx, c.registry, engines[0].NetNS, "tcp", c.registry), l.reach(ctx, manager, c.bridge(), "unix", engines[0].Socket))
}

// prepareWebApp provides the base images and the secrets, before the laptop's link is slow.
func (c *cluster) prepareWebApp(ctx context.Context, engines []devNode, laptop devNode, image, buildx string) error {
	const script = `export DOCKER_HOST=unix://$1
		tools/webapp-images.sh
		docker save python:3.11-slim postgres:15 | docker -H "unix://$2" load
		export DOCKER_HOST=unix://$2 && image=$3
		BUILDX_CONFIG=$(dirname "$2")/buildx "$4" build --tag "$image:base" examples/webapp && docker push "$image:base"
		docker tag postgres:15 "$image:db" && docker push "$image:db"
		shift 4
		for node; do docker -H "unix://$node" pull "$image:db" && docker -H "unix://$node" tag "$image:db" postgres:15
			docker -H "unix://$node" pull "$image:base"; done`
	args := []string{"-eo", "pipefail", "-c", script, "bash", c.nodes[0].Socket, laptop.Socket, image, buildx}
	for _, n := range engines {
		args = append(args, n.Socket)
	}
	errs := []error{execute(ctx, "bash", args...), execute(ctx, c.skep, "-H", "unix://"+c.nodes[0].Socket, "https", "enable")}
	for _, manager := range []devNode{c.nodes[0], engines[0]} {
		for name, value := range map[string]string{"webapp_db_admin_password": "password", "webapp_db_login": "app_1:password"} {
			spec := swarm.SecretSpec{Annotations: swarm.Annotations{Name: name}, Data: []byte(value)}
			_, err := manager.client.SecretCreate(ctx, client.SecretCreateOptions{Spec: spec})
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// release changes a source file and deploys it.
func (w *webApp) release(ctx context.Context) (r webAppRelease, err error) {
	before, err := w.images(ctx)
	if err := cmp.Or(err, w.run(ctx, w.dir, "sh", "-c", `date '+# %s%N' >>app.py`), settle(ctx)); err != nil {
		return r, err
	}
	begin := time.Now()
	group, running := errgroup.WithContext(ctx)
	group.Go(func() error {
		for _, command := range w.commands {
			if err := w.run(running, w.dir, command...); err != nil {
				return err
			}
		}
		return nil
	})
	group.Go(func() error {
		if err := w.awaitNewImage(running, before); err != nil {
			return err
		}
		r.delivered = time.Since(begin).Seconds()
		starting, err := awaitTasks(running, w.manager, "webapp_web", 2, func(image string) bool { return !before[image] })
		r.complete, r.starting = time.Since(begin).Seconds(), starting.Seconds()
		return err
	})
	if err := group.Wait(); err != nil {
		return r, err
	}
	return r, awaitUpdate(ctx, w.manager, "webapp_web")
}

// images returns those of the swarm's services.
func (w *webApp) images(ctx context.Context) (map[string]bool, error) {
	list, err := w.manager.ServiceList(ctx, client.ServiceListOptions{})
	images := map[string]bool{}
	for _, s := range list.Items {
		images[s.Spec.TaskTemplate.ContainerSpec.Image] = true
	}
	return images, err
}

func (w *webApp) awaitNewImage(ctx context.Context, before map[string]bool) error {
	return poll(ctx, 3*time.Minute, func() error {
		now, err := w.images(ctx)
		for image := range now {
			if !before[image] {
				return nil
			}
		}
		return cmp.Or(err, errors.New("no service has a new image"))
	})
}
