package adopt

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// This file compares a container with the service that is to replace it. No text contains the value of a variable.

// differences lists what a task of a service would have otherwise than a container, apart from its mounts. image is the
// configuration of the container's image.
func differences(spec swarm.ServiceSpec, c container.InspectResponse, image ocispec.ImageConfig) (list []string) {
	task := spec.TaskTemplate.ContainerSpec
	have := variables(c.Config.Env)
	delete(have, "affinity:container") // Compose 1 adds it to a container that takes over the volumes of its predecessor
	if names := differentVariables(variables(image.Env, task.Env), have); len(names) > 0 {
		list = append(list, "value of "+strings.Join(names, ", "))
	}
	if !slices.Equal(commandOf(task, image), withoutBlank(slices.Concat(c.Config.Entrypoint, c.Config.Cmd))) {
		list = append(list, "command")
	}
	if cmp.Or(task.User, image.User) != cmp.Or(c.Config.User, image.User) {
		list = append(list, "user")
	}
	if path.Clean(cmp.Or(task.Dir, image.WorkingDir, "/")) != path.Clean(cmp.Or(c.Config.WorkingDir, image.WorkingDir, "/")) {
		list = append(list, "working directory")
	}
	if canPublish(c.HostConfig) && !samePorts(spec, c.HostConfig) {
		list = append(list, "set of published ports")
	}
	return list
}

// variables merges lists of NAME=VALUE. A name without a value removes the variable.
func variables(lists ...[]string) map[string]string {
	all := map[string]string{}
	for _, variable := range slices.Concat(lists...) {
		if name, value, set := strings.Cut(variable, "="); set {
			all[name] = strings.ReplaceAll(value, `{{"{{"}}`, "{{") // as the swarm expands it
		} else {
			delete(all, name)
		}
	}
	return all
}

// differentVariables returns the sorted names that have another value in two environments, or are only in one.
func differentVariables(a, b map[string]string) (names []string) {
	either := maps.Clone(a)
	maps.Copy(either, b)
	for _, name := range slices.Sorted(maps.Keys(either)) {
		x, inA := a[name]
		y, inB := b[name]
		if x != y || inA != inB {
			names = append(names, name)
		}
	}
	return names
}

// commandOf returns the command line of a task. As in Docker, an entrypoint also replaces the image's command.
func commandOf(task *swarm.ContainerSpec, image ocispec.ImageConfig) []string {
	entrypoint, args := task.Command, task.Args
	if len(withoutBlank(entrypoint)) == 0 && len(args) == 0 {
		args = image.Cmd
	}
	if len(entrypoint) == 0 {
		entrypoint = image.Entrypoint
	}
	return withoutBlank(slices.Concat(entrypoint, args))
}

// withoutBlank removes the empty entrypoint with which a command line clears that of its image.
func withoutBlank(words []string) []string {
	if len(words) > 0 && words[0] == "" {
		return words[1:]
	}
	return words
}

// canPublish reports whether Docker publishes the ports of a container. It ignores them in the networks host and none.
func canPublish(host *container.HostConfig) bool {
	return !host.NetworkMode.IsHost() && !host.NetworkMode.IsNone()
}

// ignoresPorts reports whether a container runs without the published ports that it was given.
func ignoresPorts(c container.InspectResponse) bool {
	if !c.State.Running || c.State.Restarting || !canPublish(c.HostConfig) || c.NetworkSettings == nil {
		return false
	}
	for port := range c.HostConfig.PortBindings {
		if len(c.NetworkSettings.Ports[port]) > 0 {
			return false
		}
	}
	return len(c.HostConfig.PortBindings) > 0
}

// samePorts reports whether a service publishes the ports of a container. A range lets either engine choose.
func samePorts(spec swarm.ServiceSpec, host *container.HostConfig) bool {
	var want, have []string
	if spec.EndpointSpec != nil {
		for _, p := range spec.EndpointSpec.Ports {
			want = append(want, fmt.Sprintf("%d:%d/%s", p.PublishedPort, p.TargetPort, cmp.Or(string(p.Protocol), "tcp")))
		}
	}
	for port, bindings := range host.PortBindings {
		for _, b := range bindings {
			published, err := strconv.Atoi(cmp.Or(b.HostPort, "0"))
			if err != nil {
				return true
			}
			have = append(have, fmt.Sprintf("%d:%s", published, port))
		}
	}
	slices.Sort(want)
	slices.Sort(have)
	return slices.Equal(slices.Compact(want), slices.Compact(have))
}
