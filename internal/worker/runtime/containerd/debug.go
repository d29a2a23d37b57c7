package containerd

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// This file confines debug containers, which run another image beside a target container. Their users may have fewer
// rights than an admin, so nothing in the image may add a privilege.

// configureDebug turns cfg and host into those of a debug container. cfg is the merge of asked and the image.
func configureDebug(cfg *container.Config, host *container.HostConfig, asked *container.Config, target *saved) {
	cfg.User, cfg.Hostname = cmp.Or(asked.User, target.Config.User), target.Config.Hostname
	cfg.Labels = asked.Labels // programs that watch the node, such as proxies, act on labels
	cfg.Volumes, cfg.ExposedPorts, cfg.Healthcheck = nil, nil, nil

	// It starts as a copy, so that a restriction which is added to HostConfig applies here too.
	size := host.ConsoleSize
	*host = *target.Host
	host.ConsoleSize, host.LogConfig, host.Init = size, container.LogConfig{Type: "none"}, new(false)
	host.RestartPolicy, host.AutoRemove = container.RestartPolicy{}, false
	host.Binds, host.Mounts, host.Tmpfs, host.VolumesFrom = nil, nil, nil, nil

	shared := "container:" + target.ID
	host.PidMode, host.NetworkMode = container.PidMode(shared), container.NetworkMode(shared)
	host.PortBindings, host.PublishAllPorts, host.Links, host.Sysctls = nil, false, nil, nil
	host.DNS, host.DNSOptions, host.DNSSearch, host.ExtraHosts = nil, nil, nil, nil
	host.UsernsMode = containeropt.UserNSAuto // the one that owns the network
	if target.UserNS.IsZero() {
		host.UsernsMode = "host"
	}

	// Without label options, it gets the SELinux label of the container whose processes it shares.
	host.SecurityOpt = slices.DeleteFunc(slices.Clone(host.SecurityOpt), func(option string) bool {
		return strings.HasPrefix(option, "label") || strings.HasPrefix(option, "no-new-privileges")
	})
	host.SecurityOpt = append(host.SecurityOpt, "no-new-privileges") // the image may have setuid programs
}

// accountsOf returns the root file system that defines a container's users and groups: its own, which is rootfs, or
// that of its target.
func (e *Engine) accountsOf(ctx context.Context, s *saved, rootfs []rootMount) ([]rootMount, error) {
	if s.Beside == "" {
		return rootfs, nil
	}
	target, err := e.find(s.Beside)
	if err != nil {
		return nil, err
	}
	return e.rootMounts(ctx, target)
}

// withDebugContainers returns the IDs of some containers and of the debug containers that run beside them, which can write
// to their files.
func (e *Engine) withDebugContainers(ids []string) []string {
	all := slices.Clone(ids)
	for _, c := range e.all() {
		if s := e.view(c); s.Status == container.StateRunning && slices.Contains(ids, s.Beside) {
			all = append(all, s.ID)
		}
	}
	return all
}
