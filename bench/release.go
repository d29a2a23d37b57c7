package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"go.yaml.in/yaml/v4"
	"golang.org/x/sync/errgroup"
)

const (
	shopPython   = "skep.example/shop-python:3.11"
	shopPostgres = "skep.example/shop-postgres:15"
	// releaseMB is the size of the layer that each release changes.
	releaseMB     = 20
	releaseRounds = 3
)

// shop is examples/shop on a swarm of Skep or Docker Engine.
type shop struct {
	manager devNode
	// prefix is the start of the images' names.
	prefix string
	// deploy returns the commands that release images which are on the manager.
	deploy func(images ...string) [][]string
	// starting is how long the replicas of the last release took to become healthy.
	starting time.Duration
}

// release measures the time from the deployment of a new image of examples/shop until all its replicas serve.
func (b *bench) release(ctx context.Context) (err error) {
	dir, err := exec.CommandContext(ctx, "tools/shop-images.sh").Output()
	if err != nil {
		return fmt.Errorf("tools/shop-images.sh: %w", err)
	}
	archive, project := filepath.Join(strings.TrimSpace(string(dir)), "images.tar"), filepath.Join(b.work, "shop")
	if err := errors.Join(os.CopyFS(project, os.DirFS("examples/shop")), writeDockerStack(project, "")); err != nil {
		return err
	}
	c, err := b.newCluster(ctx, 1, 2)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	if err := execute(ctx, c.skep, "-H", "unix://"+c.nodes[0].Socket, "https", "enable"); err != nil {
		return err
	}
	engines, err := b.addDockerSwarm(ctx, c, len(c.nodes))
	if err != nil {
		return err
	}
	shops := map[string]*shop{
		skepEngine: {manager: c.nodes[0], deploy: func(...string) [][]string { return [][]string{{c.skep, "deploy", "--detach"}} }},
		dockerEngine: {manager: engines[0], prefix: c.registry + "/", deploy: func(images ...string) (commands [][]string) {
			for _, image := range images {
				commands = append(commands, []string{"docker", "push", image})
			}
			return append(commands, []string{"docker", "stack", "deploy", "--detach", "-c", "docker.yaml", "shop"})
		}},
	}
	took, starting := map[string][]float64{}, map[string][]float64{}
	for round := range releaseRounds + 1 {
		for _, name := range []string{skepEngine, dockerEngine} {
			t, err := shops[name].release(ctx, project, archive, round)
			if err != nil {
				return fmt.Errorf("%s, release %d: %w", name, round, err)
			}
			if round > 0 { // the first creates the stack
				took[name], starting[name] = append(took[name], t.Seconds()), append(starting[name], shops[name].starting.Seconds())
			}
		}
	}
	b.compare("release of the shop", "", "s", took, lessIsBetter)
	b.add(row{
		"floor, release of the shop", ratio(took[dockerEngine], starting[skepEngine]), "x",
		"the replicas' own start on Skep: " + spread(starting[skepEngine]) + " s", "",
	})
	return nil
}

// release puts a new image on the manager, as a build does, and returns how long its deployment took.
func (s *shop) release(ctx context.Context, project, archive string, round int) (time.Duration, error) {
	web, db := fmt.Sprint(s.prefix, "shop-web:", round), s.prefix+"shop-db:1"
	img, err := withRandomLayers(archive, shopPython, releaseMB)
	if err == nil {
		err = loadImage(ctx, s.manager.client, web, img)
	}
	images := []string{web}
	if round == 0 && err == nil {
		images, err = append(images, db), s.prepare(ctx, archive, db)
	}
	if err := errors.Join(err, settle(ctx)); err != nil {
		return 0, err
	}
	begin := time.Now()
	var took time.Duration
	group, running := errgroup.WithContext(ctx)
	group.Go(func() error {
		for _, args := range s.deploy(images...) {
			cmd := exec.CommandContext(running, args[0], args[1:]...)
			cmd.Dir = project
			cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+s.manager.Socket, "PYTHON_IMAGE="+web, "POSTGRES_IMAGE="+db)
			if out, err := cmd.CombinedOutput(); err != nil {
				return fmt.Errorf("%s: %w: %s", args, err, out)
			}
		}
		return nil
	})
	group.Go(func() (err error) {
		s.starting, err = awaitTasks(running, s.manager.client, "shop_web", 2, isNamed(web))
		took = time.Since(begin)
		return err
	})
	if err := group.Wait(); err != nil {
		return 0, err
	}
	return took, awaitUpdate(ctx, s.manager.client, "shop_web")
}

// awaitUpdate waits until the update of a service is complete, if it has one.
func awaitUpdate(ctx context.Context, c *client.Client, service string) error {
	return poll(ctx, time.Minute, func() error {
		web, err := c.ServiceInspect(ctx, service, client.ServiceInspectOptions{})
		if u := web.Service.UpdateStatus; err == nil && u != nil && u.State != swarm.UpdateStateCompleted {
			return fmt.Errorf("the update is %s", u.State)
		}
		return err
	})
}

// prepare loads the database's image and creates the secrets.
func (s *shop) prepare(ctx context.Context, archive, db string) error {
	img, err := withRandomLayers(archive, shopPostgres)
	if err == nil {
		err = loadImage(ctx, s.manager.client, db, img)
	}
	for _, name := range []string{"shop_admin_password", "shop_db_password"} {
		if err == nil {
			_, err = s.manager.client.SecretCreate(ctx, client.SecretCreateOptions{
				Spec: swarm.SecretSpec{Annotations: swarm.Annotations{Name: name}, Data: []byte(name)},
			})
		}
	}
	return err
}

// writeDockerStack writes an example's compose file as docker.yaml, without what `docker stack deploy` lacks. Its
// services are found by DNS, since Docker's virtual addresses need IPVS. built is the image of those with a build.
func writeDockerStack(project, built string) error {
	text, err := os.ReadFile(filepath.Join(project, "compose.yaml"))
	if err != nil {
		return err
	}
	var file struct {
		Services                  map[string]map[string]any
		Configs, Secrets, Volumes any `yaml:",omitempty"`
	}
	if err := yaml.Unmarshal(text, &file); err != nil {
		return err
	}
	for name, s := range file.Services {
		deploy, ok := s["deploy"].(map[string]any)
		if !ok {
			return fmt.Errorf("service %s has no deploy section", name)
		}
		delete(s, "depends_on")
		delete(s, "pull_policy")
		if s["build"] != nil {
			delete(s, "build")
			s["image"] = built
		}
		if labels, _ := deploy["labels"].(map[string]any); labels["skep.schedule"] != nil {
			delete(file.Services, name)
		}
		deploy["endpoint_mode"] = "dnsrr"
		if name == "migrate" {
			deploy["restart_policy"] = map[string]any{"condition": "on-failure"}
		}
	}
	text, err = yaml.Marshal(file)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(project, "docker.yaml"), text, 0o644)
}

// isNamed matches the references to an image, with any digest.
func isNamed(name string) func(image string) bool {
	return func(image string) bool { return image == name || strings.HasPrefix(image, name+"@") }
}

// awaitTasks waits until n tasks of a service run a new image, and returns for how long one of them was starting. A task
// with a health check is starting until it is healthy.
func awaitTasks(
	ctx context.Context, c *client.Client, service string, n int, isNew func(image string) bool,
) (starting time.Duration, err error) {
	last := time.Now()
	err = poll(ctx, 2*time.Minute, func() error {
		tasks, err := c.TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("service", service)})
		if err != nil {
			return err
		}
		if slices.ContainsFunc(tasks.Items, func(t swarm.Task) bool { return t.Status.State == swarm.TaskStateStarting }) {
			starting += time.Since(last)
		}
		last = time.Now()
		var running int
		var others []string
		for _, t := range tasks.Items {
			if isNew(t.Spec.ContainerSpec.Image) && t.Status.State == swarm.TaskStateRunning {
				running++
			} else {
				others = append(others, fmt.Sprint(t.Status.State, " ", t.Status.Err))
			}
		}
		if running < n {
			return fmt.Errorf("%d of %d tasks run; the others: %q", running, n, others)
		}
		return nil
	})
	return starting, err
}
