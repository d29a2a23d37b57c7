package takeover

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/printable"
)

// A Side is one engine and the state that its API reports. The swarm fields are empty unless the engine is a
// manager.
type Side struct {
	API *client.Client
	// Host is the address of the engine's API, such as unix:///PATH.
	Host string
	// Docker is the prefix of docker commands that address this engine.
	Docker []string
	Info   system.Info

	networks   []network.Summary
	configs    []swarm.Config
	secrets    []swarm.Secret
	services   []swarm.Service
	nodes      []swarm.Node
	tasks      []swarm.Task
	volumes    []volume.Volume
	containers []container.Summary
	details    map[string]details // by container ID; only read for the source
}

// details are what the list of containers lacks.
type details struct {
	started time.Time
	// restarts is set if the engine starts the container when it starts itself, even after a stop.
	restarts bool
}

// Read fetches the state that a takeover needs from an engine.
func Read(ctx context.Context, api *client.Client, docker ...string) (*Side, error) {
	s := &Side{API: api, Host: api.DaemonHost(), Docker: docker}
	info, err := api.Info(ctx, client.InfoOptions{})
	if err != nil {
		return nil, err
	}
	s.Info = info.Info
	networks, err := api.NetworkList(ctx, client.NetworkListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list networks: %w", err)
	}
	s.networks = networks.Items
	volumes, err := api.VolumeList(ctx, client.VolumeListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list volumes: %w", err)
	}
	s.volumes = volumes.Items
	slices.SortFunc(s.volumes, func(a, b volume.Volume) int { return cmp.Compare(a.Name, b.Name) })
	if err := s.readContainers(ctx, nil); err != nil {
		return nil, err
	}
	if !s.Manages() {
		return s, nil
	}
	return s, s.readSwarm(ctx)
}

func (s *Side) readContainers(ctx context.Context, filters client.Filters) error {
	containers, err := s.API.ContainerList(ctx, client.ContainerListOptions{All: true, Filters: filters})
	if err != nil {
		return fmt.Errorf("list containers: %w", err)
	}
	s.containers = containers.Items
	return nil
}

func (s *Side) readDetails(ctx context.Context) error {
	s.details = map[string]details{}
	for _, c := range s.containers {
		if isHelper(c) {
			continue
		}
		found, err := s.API.ContainerInspect(ctx, c.ID, client.ContainerInspectOptions{})
		if errdefs.IsNotFound(err) {
			continue
		}
		if err != nil {
			return fmt.Errorf("inspect container %s: %w", containerName(c), err)
		}
		if one := found.Container; one.State != nil && one.HostConfig != nil {
			s.details[c.ID] = details{started: parseTime(one.State.StartedAt), restarts: one.HostConfig.RestartPolicy.IsAlways()}
		}
	}
	return nil
}

// now returns the time at which the engine was read.
func (s *Side) now() time.Time { return parseTime(s.Info.SystemTime) }

// readClock returns the engine's present time.
func (s *Side) readClock(ctx context.Context) (time.Time, error) {
	info, err := s.API.Info(ctx, client.InfoOptions{})
	if err != nil {
		return time.Time{}, fmt.Errorf("read the time of %s: %w", s.Host, err)
	}
	return parseTime(info.Info.SystemTime), nil
}

// command returns a docker command for this engine, quoted for a shell.
func (s *Side) command(args ...string) string {
	return printable.Command(slices.Concat(s.Docker, args)...)
}

// Manages reports whether the engine is a swarm manager and therefore reports the swarm's state.
func (s *Side) Manages() bool { return s.Info.Swarm.ControlAvailable }

// machine returns an engine's local state, without its swarm.
func (s *Side) machine() *Side {
	return &Side{API: s.API, Host: s.Host, Docker: s.Docker, Info: s.Info, volumes: s.volumes, containers: s.containers}
}

func (s *Side) readSwarm(ctx context.Context) error {
	configs, err := s.API.ConfigList(ctx, client.ConfigListOptions{})
	if err != nil {
		return fmt.Errorf("list configs: %w", err)
	}
	secrets, err := s.API.SecretList(ctx, client.SecretListOptions{})
	if err != nil {
		return fmt.Errorf("list secrets: %w", err)
	}
	services, err := s.API.ServiceList(ctx, client.ServiceListOptions{})
	if err != nil {
		return fmt.Errorf("list services: %w", err)
	}
	nodes, err := s.API.NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return fmt.Errorf("list nodes: %w", err)
	}
	tasks, err := s.API.TaskList(ctx, client.TaskListOptions{})
	if err != nil {
		return fmt.Errorf("list tasks: %w", err)
	}
	s.configs, s.secrets, s.services, s.nodes, s.tasks = configs.Items, secrets.Items, services.Items, nodes.Items, tasks.Items
	slices.SortFunc(s.services, func(a, b swarm.Service) int { return compareNames(a.Spec.Annotations, b.Spec.Annotations) })
	slices.SortFunc(s.configs, func(a, b swarm.Config) int { return compareNames(a.Spec.Annotations, b.Spec.Annotations) })
	slices.SortFunc(s.secrets, func(a, b swarm.Secret) int { return compareNames(a.Spec.Annotations, b.Spec.Annotations) })
	return nil
}

func (s *Side) service(name string) *swarm.Service {
	return find(s.services, func(o swarm.Service) bool { return o.Spec.Name == name })
}

func (s *Side) config(name string) *swarm.Config {
	return find(s.configs, func(o swarm.Config) bool { return o.Spec.Name == name })
}

func (s *Side) secret(name string) *swarm.Secret {
	return find(s.secrets, func(o swarm.Secret) bool { return o.Spec.Name == name })
}

func (s *Side) network(name string) *network.Summary {
	return find(s.networks, func(o network.Summary) bool { return o.Name == name })
}

func (s *Side) volume(name string) *volume.Volume {
	return find(s.volumes, func(o volume.Volume) bool { return o.Name == name })
}

// hostname returns the name of a node, or its id if the name is unknown.
func (s *Side) hostname(nodeID string) string {
	if n := find(s.nodes, func(o swarm.Node) bool { return o.ID == nodeID }); n != nil {
		return n.Description.Hostname
	}
	return nodeID
}

// find returns the first match, or nil.
func find[T any](list []T, fits func(T) bool) *T {
	if i := slices.IndexFunc(list, fits); i >= 0 {
		return &list[i]
	}
	return nil
}
