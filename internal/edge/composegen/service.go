package composegen

import (
	"slices"
	"strings"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// service returns the definition of a service.
func (f *file) service(key string, spec swarm.ServiceSpec) (m mapping) {
	task, c := spec.TaskTemplate, spec.TaskTemplate.ContainerSpec
	m.set("image", imageOf(spec))
	if p := task.Placement; p != nil && len(p.Platforms) == 1 && !strings.Contains(c.Image, "@") { // pinning sets them too
		m.set("platform", p.Platforms[0].OS+"/"+p.Platforms[0].Architecture)
	}
	if slices.Equal(c.Command, []string{""}) {
		m.put("entrypoint", words{})
	} else {
		m.set("entrypoint", words(c.Command))
	}
	m.set("command", words(c.Args))
	m.set("environment", environment(c.Env))
	m.set("ports", ports(spec.EndpointSpec))
	f.attach(&m, key, task.Networks)
	f.mount(&m, c.Mounts)
	f.refer(&m, c)
	m.set("healthcheck", healthcheck(c.Healthcheck))
	m = slices.Concat(m, process(c), resolver(c), security(c))
	if d := task.LogDriver; d != nil {
		var logging mapping
		logging.set("driver", d.Name)
		logging.set("options", sorted(d.Options))
		m.set("logging", logging)
	}
	m = append(m, swap(task.Resources)...)
	m.set("labels", sorted(c.Labels, stackname.Label))
	m.set("deploy", deployment(spec))
	return m
}

// imageOf returns the image as the deployed file named it, or the current image if an update has replaced that.
func imageOf(spec swarm.ServiceSpec) string {
	image, written := spec.TaskTemplate.ContainerSpec.Image, spec.Labels[compose.LabelImage]
	tagged, _, _ := strings.Cut(image, "@")
	if named, err := reference.ParseNormalizedNamed(written); err == nil {
		if familiar := reference.FamiliarString(reference.TagNameOnly(named)); familiar == tagged || familiar == image {
			return written
		}
	}
	return image
}

func environment(variables []string) (m mapping) {
	for _, variable := range variables {
		if name, value, ok := strings.Cut(variable, "="); ok {
			m.put(name, value)
		} else {
			m.put(name, nil)
		}
	}
	return m
}

func healthcheck(h *container.HealthConfig) (m mapping) {
	if h == nil {
		return nil
	}
	m.set("test", words(h.Test))
	m.set("interval", h.Interval)
	m.set("timeout", h.Timeout)
	m.set("retries", h.Retries)
	m.set("start_period", h.StartPeriod)
	m.set("start_interval", h.StartInterval)
	return m
}

// process returns the keys for how the container's process starts and stops.
func process(c *swarm.ContainerSpec) (m mapping) {
	m.set("user", c.User)
	m.set("group_add", words(c.Groups))
	m.set("working_dir", c.Dir)
	m.set("init", c.Init)
	m.set("tty", c.TTY)
	m.set("stdin_open", c.OpenStdin)
	m.set("stop_signal", c.StopSignal)
	m.set("stop_grace_period", c.StopGracePeriod)
	m.set("oom_score_adj", c.OomScoreAdj)
	m.set("sysctls", sorted(c.Sysctls))
	var ulimits mapping
	for _, u := range c.Ulimits {
		ulimits.put(u.Name, mapping{{"soft", u.Soft}, {"hard", u.Hard}})
	}
	m.set("ulimits", ulimits)
	return m
}

// resolver returns the keys for host names and DNS.
func resolver(c *swarm.ContainerSpec) (m mapping) {
	m.set("hostname", c.Hostname)
	var hosts []string
	for _, line := range c.Hosts {
		address, names, _ := strings.Cut(line, " ")
		for name := range strings.FieldsSeq(names) {
			hosts = append(hosts, name+"="+address)
		}
	}
	m.set("extra_hosts", hosts)
	if d := c.DNSConfig; d != nil {
		var servers words
		for _, address := range d.Nameservers {
			servers = append(servers, address.String())
		}
		m.set("dns", servers)
		m.set("dns_search", words(d.Search))
		m.set("dns_opt", words(d.Options))
	}
	return m
}

// security returns the keys for privileges. It omits a custom seccomp profile, which would need a file.
func security(c *swarm.ContainerSpec) (m mapping) {
	m.set("read_only", c.ReadOnly)
	m.set("cap_add", words(c.CapabilityAdd))
	m.set("cap_drop", words(c.CapabilityDrop))
	p := c.Privileges
	if p == nil {
		return m
	}
	var options []string
	if p.NoNewPrivileges {
		options = append(options, "no-new-privileges")
	}
	if p.Seccomp != nil && p.Seccomp.Mode == swarm.SeccompModeUnconfined {
		options = append(options, "seccomp=unconfined")
	}
	if p.AppArmor != nil && p.AppArmor.Mode == swarm.AppArmorModeDisabled {
		options = append(options, "apparmor=unconfined")
	}
	m.set("security_opt", options)
	return m
}
