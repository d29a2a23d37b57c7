package conffile

import (
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// ofDocker reports whether a file is a Docker Engine configuration file. If so, its directories belong to Docker,
// and so do its addresses while that engine is still installed.
func ofDocker(name string) bool {
	return strings.HasSuffix(filepath.Base(name), "daemon.json") || filepath.Base(filepath.Dir(name)) == "docker"
}

// meaning describes how Skep interprets a Docker key.
type meaning struct {
	// flag takes the value, or value if that is not nil.
	flag  string
	value *yaml.Node
	// same is set if Skep already behaves as the key requests.
	same bool
	// why explains a key without effect.
	why string
}

// dockerKey returns the meaning of a key for a given value.
type dockerKey func(r *reader, value *yaml.Node) meaning

// as defines a key that has a different name in Skep.
func as(flag string) dockerKey {
	return func(*reader, *yaml.Node) meaning { return meaning{flag: flag, why: "not supported"} }
}

// without defines a key that has no effect in Skep. A key that enables a feature is reported only if it is on.
func without(why string) dockerKey {
	return func(_ *reader, v *yaml.Node) meaning {
		return meaning{same: v.Kind == yaml.ScalarNode && (v.Value == "false" || v.Value == "0"), why: why}
	}
}

// always defines a key whose listed values match Skep's behaviour. With no values listed, all of them match.
func always(why string, values ...string) dockerKey {
	return func(_ *reader, v *yaml.Node) meaning {
		return meaning{same: len(values) == 0 || v.Kind == yaml.ScalarNode && slices.Contains(values, v.Value), why: why}
	}
}

// address defines a key with an address that only one engine per host can use.
func address(flag string) dockerKey {
	return func(r *reader, v *yaml.Node) meaning {
		if r.file.Docker && r.around.DockerInstalled {
			return meaning{why: "Docker Engine has it while it is installed"}
		}
		if flag != "host" || !r.file.Docker {
			return meaning{flag: flag}
		}
		hosts := []string{r.around.DefaultHost}
		for _, h := range append(slices.Clone(v.Content), v) {
			// Docker's socket is not the API's address but an alias for it, which the service already provides.
			if h.Kind == yaml.ScalarNode && strings.HasPrefix(h.Value, "tcp://") {
				hosts = append(hosts, h.Value)
			}
		}
		return meaning{flag: flag, value: list(v.Line, hosts...), same: len(hosts) == 1}
	}
}

// list builds a YAML list of strings.
func list(line int, texts ...string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.SequenceNode, Line: line}
	for _, t := range texts {
		n.Content = append(n.Content, &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: t, Line: line})
	}
	return n
}

// member looks up a key of a mapping case-insensitively, as Docker does.
func member(n *yaml.Node, name string) string {
	for i := 0; i+1 < len(n.Content) && n.Kind == yaml.MappingNode; i += 2 {
		if strings.EqualFold(n.Content[i].Value, name) {
			return n.Content[i+1].Value
		}
	}
	return ""
}

func ulimits(_ *reader, v *yaml.Node) meaning {
	if v.Kind != yaml.MappingNode {
		return meaning{flag: "default-ulimit"}
	}
	out := list(v.Line)
	for i := 0; i+1 < len(v.Content); i += 2 {
		limit := v.Content[i+1]
		text := limit.Value
		if limit.Kind == yaml.MappingNode {
			text = member(limit, "soft") + ":" + member(limit, "hard")
		}
		out.Content = append(out.Content, list(limit.Line, v.Content[i].Value+"="+text).Content...)
	}
	return meaning{flag: "default-ulimit", value: out}
}

func pools(_ *reader, v *yaml.Node) meaning {
	out := list(v.Line)
	for _, p := range v.Content {
		text := p.Value
		if p.Kind == yaml.MappingNode {
			text = "base=" + member(p, "base") + ",size=" + member(p, "size")
		}
		out.Content = append(out.Content, list(p.Line, text).Content...)
	}
	return meaning{flag: "default-address-pool", value: out}
}

// networkOpts reads options by driver. Those that Skep does not support are reported, and do not stop the daemon.
func networkOpts(r *reader, v *yaml.Node) meaning {
	const flag = "default-network-opt"
	if v.Kind != yaml.MappingNode {
		return meaning{flag: flag}
	}
	out := list(v.Line)
	for i := 0; i+1 < len(v.Content); i += 2 {
		driver, options := v.Content[i], named(v.Content[i+1])
		if options.Kind != yaml.MappingNode && !empty(options) {
			r.refuse(driver.Line, "default-network-opts: %s takes options with values, such as `%s: \"1400\"`", driver.Value, netspec.MTUOption)
			continue
		}
		for j := 0; j+1 < len(options.Content); j += 2 {
			key, value := options.Content[j], named(options.Content[j+1]).Value
			if err := netspec.CheckNetworkOption(driver.Value, key.Value, value); model.KindOf(err) == model.Unimplemented {
				r.file.Unused = append(r.file.Unused, Unused{Key: "default-network-opts", Line: key.Line, Why: err.Error()})
				continue
			}
			out.Content = append(out.Content, list(key.Line, driver.Value+"="+key.Value+"="+value).Content...)
		}
	}
	return meaning{flag: flag, value: out, same: len(out.Content) == 0}
}

func logLevel(_ *reader, v *yaml.Node) meaning {
	level := strings.ToLower(v.Value)
	switch level {
	case "trace":
		level = "debug"
	case "warning":
		level = "warn"
	case "fatal", "panic":
		level = "error"
	}
	return meaning{flag: "log-level", value: list(v.Line, level).Content[0]}
}

func cgroupParent(_ *reader, v *yaml.Node) meaning {
	if strings.HasSuffix(v.Value, ".slice") {
		return meaning{why: "Skep creates cgroups itself, without systemd slices"}
	}
	return meaning{flag: "cgroup-parent"}
}

func features(_ *reader, v *yaml.Node) meaning {
	for i := 0; i+1 < len(v.Content); i += 2 {
		if name := v.Content[i].Value; name != "containerd-snapshotter" && name != "buildkit" && v.Content[i+1].Value != "false" {
			return meaning{why: name + " is not supported"}
		}
	}
	return meaning{same: true}
}

func execOpts(_ *reader, v *yaml.Node) meaning {
	for _, o := range v.Content {
		if o.Value != "native.cgroupdriver=cgroupfs" {
			return meaning{why: "Skep creates cgroups itself, even where systemd runs"}
		}
	}
	return meaning{same: true}
}

// dockerKeys are the keys of Docker's daemon.json that match no Skep flag, or have a different meaning in a Docker
// file.
func dockerKeys() map[string]dockerKey {
	own := without("Skep does not take over Docker's own paths")
	return map[string]dockerKey{
		// Renamed keys.
		"labels": as("label"), "insecure-registries": as("insecure-registry"), "registry-mirrors": as("registry-mirror"),
		"swarm-default-advertise-addr": as("advertise-addr"),
		"default-ulimits":              ulimits, "log-level": logLevel, "log-opts": as("log-opt"), "dns-opts": as("dns-opt"),
		"host-gateway-ips":      as("host-gateway-ip"),
		"default-address-pools": pools, "default-network-opts": networkOpts, "node-generic-resources": as("node-generic-resource"),
		"hosts": address("host"), "metrics-addr": address("metrics-addr"), "bip": address("bip"), "cgroup-parent": cgroupParent,
		// Skep's behaviour already, for all or some values.
		"live-restore": always(""), "userland-proxy": always(""), "userland-proxy-path": always(""), "ip6tables": always(""),
		"tls":                   always("", "true"),
		"iptables":              always("Skep needs its firewall rules", "true"),
		"ip-masq":               always("outgoing traffic of containers is always masqueraded", "true"),
		"ip-forward":            always("Skep needs forwarding and switches it on", "true"),
		"storage-driver":        always("it is always overlayfs", "overlay2", "overlayfs"),
		"default-runtime":       always("runtime in Skep's file chooses between crun and runc", "runc", "io.containerd.runc.v2"),
		"default-cgroupns-mode": always("", "private"), "default-ipc-mode": always("", "private"), "features": features, "exec-opts": execOpts,
		// Specific to Docker.
		"data-root": own, "exec-root": own, "graph": own, "pidfile": own, "containerd": own, "containerd-namespace": own,
		"containerd-plugins-namespace": own, "containerd-plugin-namespace": own,
		// Without effect.
		"authorization-plugins": without("api-role limits what a certificate may do"),
		"ipv6":                  without("the default network has IPv4 only: make one with `docker network create --ipv6`"),
		"builder":               without("the builder cleans its cache up by itself"),
		"shutdown-timeout":      without("each container has its own grace period"),
		"storage-opts":          without(""), "runtimes": without(""),
		"max-concurrent-downloads": without(""), "max-concurrent-uploads": without(""),
		"max-download-attempts": without("Skep retries until it succeeds"),
		"allow-direct-routing":  without(""), "allow-nondistributable-artifacts": without(""), "api-cors-header": without(""),
		"apparmor-profile": without(""),
		"bip6":             without(""), "bridge": without(""), "bridge-accept-fwmark": without(""), "cdi-spec-dirs": without(""),
		"cluster-advertise": without(""),
		"cluster-store":     without(""), "cluster-store-opts": without(""), "cpu-rt-period": without(""), "cpu-rt-runtime": without(""),
		"cri-containerd":  without(""),
		"default-gateway": without(""), "default-gateway-v6": without(""), "deprecated-key-path": without(""),
		"experimental": without(""), "firewall-backend": without(""), "fixed-cidr": without(""), "fixed-cidr-v6": without(""),
		"init-path": without(""), "ip-forward-no-drop": without(""), "min-api-version": without(""),
		"network-control-plane-mtu": without(""), "network-diagnostic-port": without(""), "oom-score-adjust": without(""),
		"raw-logs": without(""), "rootless": without(""), "swarm-raft-election-tick": without(""), "swarm-raft-heartbeat-tick": without(""),
	}
}
