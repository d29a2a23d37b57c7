package admissionrules

import (
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// Rule is a built-in admission rule.
type Rule struct {
	Name string
	// Meaning describes what the rule rejects.
	Meaning string
	// Values is the placeholder for the rule's arguments in help text, or "" if it takes none. ValuesMean describes
	// them.
	Values, ValuesMean string
	// Default are the values of a rule that was set without any. A rule that takes some and has no default
	// can be set without values only if Bare is set.
	Default []string
	Bare    bool
	// Consent is the consent that a consent rule guards. Such a rule applies until an administrator grants it.
	Consent containeropt.Consent
	// OnNodes is whether nodes check the rule as well, when they have the image.
	OnNodes bool

	// read validates and normalizes a value. It is nil if the rule takes no values.
	read func(value string) (string, error)
	find func(s Set, spec *api.ServiceSpec, values []string) []Finding
}

// NoRoot is the name of the rule that nodes check.
const NoRoot = "no-root"

// Rules returns all rules, in the order in which they are shown.
func Rules() []Rule {
	return []Rule{
		{
			Name: "allowed-registries", Meaning: "images from other registries", find: otherRegistries, read: readRegistry,
			Values: "REGISTRY[/PATH]...", ValuesMean: "where images may come from: registry.example.com:5000, ghcr.io/acme, docker.io/library",
		},
		{
			Name: "no-floating-tags", Meaning: "images without a tag or with a floating tag", find: floatingTags, read: readTag,
			Values: "TAG...", ValuesMean: "the floating tags; * matches any characters", Default: []string{"latest"}, Bare: true,
		},
		{
			Name: "limits-required", Meaning: "tasks without limits", find: missingLimits, read: oneOf("memory", "cpus", "pids"),
			Values: "LIMIT...", ValuesMean: "the required limits: memory, cpus or pids", Default: []string{"memory", "cpus"}, Bare: true,
		},
		{
			Name: noBindMounts, Meaning: "bind mounts of host directories", find: bindMounts, read: readFolder,
			Values: "DIRECTORY...", ValuesMean: "directories that may still be mounted, including their contents", Bare: true,
		},
		{
			Name: "no-added-capabilities", Meaning: "capabilities beyond the default ones", find: addedCapabilities, read: readCapability,
			Values: "CAPABILITY...", ValuesMean: "capabilities that may still be added", Bare: true,
		},
		{
			Name: "no-low-ports", Meaning: "published ports below 1024", find: lowPorts, read: readPort,
			Values: "PORT...", ValuesMean: "ports that may still be published", Bare: true,
		},
		{
			Name: "no-host-network", Meaning: "services on the host network", find: sharesNetwork,
		},
		{
			Name: "max-replicas", Meaning: "services with more replicas than the maximum", find: manyReplicas, read: readCount,
			Values: "NUMBER", ValuesMean: "how many tasks a service may have",
		},
		{
			Name: RestrictedLabels, Meaning: "labels with reserved keys or other values", find: restrictedLabels, read: readLabelPattern,
			Values: "KEY[=VALUE]...", ValuesMean: "KEY reserves matching keys, and KEY=VALUE allows matching labels; * is a wildcard",
		},
		{
			Name: NoRoot, Meaning: "containers that start as root", find: explicitRoot, OnNodes: true,
		},
		consentRule(containeropt.ConsentPrivileged, "privileged containers, which have root access to their node"),
		consentRule(containeropt.ConsentDevices, "access to the node's devices, including GPUs"),
		consentRule(containeropt.ConsentHostNamespaces, "sharing the node's PID, IPC, UTS or cgroup namespace"),
		pluginsRule(),
		consentRule(containeropt.ConsentBuilds, "builds by operators and git jobs"), // it finds nothing in a spec
	}
}

// pluginsRule returns the rule that guards containeropt.ConsentPlugins.
func pluginsRule() Rule {
	r := consentRule(containeropt.ConsentPlugins, "services that install plugins or storage drivers on their nodes")
	byLabel := r.find
	r.find = func(s Set, spec *api.ServiceSpec, values []string) []Finding {
		if imagespec.PluginOf(spec.GetTask()) != nil {
			return []Finding{{key: "plugin", What: "the runtime plugin", Instead: "install it on each node with `docker plugin install`"}}
		}
		return byLabel(s, spec, values)
	}
	return r
}

// ByName returns a rule.
func ByName(name string) (Rule, error) {
	i := slices.IndexFunc(Rules(), func(r Rule) bool { return r.Name == name })
	if i < 0 {
		names := make([]string, len(Rules()))
		for i, r := range Rules() {
			names[i] = r.Name
		}
		return Rule{}, model.Errorf(model.Invalid, "there is no rule %q: choose from %s", name, strings.Join(names, ", "))
	}
	return Rules()[i], nil
}

// ForConsent returns the rule that guards a consent.
func ForConsent(c containeropt.Consent) (Rule, bool) {
	i := slices.IndexFunc(Rules(), func(r Rule) bool { return r.Consent == c && c != "" })
	if i < 0 {
		return Rule{}, false
	}
	return Rules()[i], true
}

// Read validates a user-supplied rule setting and normalizes it for storage.
func Read(given *skepv1.RuleSetting) (*skepv1.RuleSetting, error) {
	r, err := ByName(given.GetRule())
	if err != nil {
		return nil, err
	}
	out := &skepv1.RuleSetting{Rule: r.Name, Warn: given.GetWarn(), Team: strings.ToLower(given.GetTeam())}
	for _, text := range given.GetValues() {
		if r.read == nil {
			return nil, model.Errorf(model.Invalid, "rule %s takes no values, but got %q", r.Name, text)
		}
		value, err := r.read(strings.TrimSpace(text))
		if err != nil {
			return nil, model.Errorf(model.Invalid, "rule %s: %w", r.Name, err)
		}
		out.Values = append(out.Values, value)
	}
	switch {
	case len(out.GetValues()) == 0 && r.read != nil && !r.Bare:
		return nil, model.Errorf(model.Invalid, "rule %s requires a value (%s): run skep policy set %s %s", r.Name, r.ValuesMean,
			r.Name, r.Values)
	case len(out.GetValues()) > 1 && !strings.HasSuffix(r.Values, "..."):
		return nil, model.Errorf(model.Invalid, "rule %s takes one value, but got %s", r.Name, strings.Join(out.GetValues(), " and "))
	}
	for _, list := range []struct{ from, to *[]string }{{&given.Stacks, &out.Stacks}, {&given.Except, &out.Except}} {
		for _, name := range *list.from {
			name = strings.TrimSpace(name)
			if name == "" || strings.ContainsAny(name, " \t\n,*/") {
				return nil, model.Errorf(model.Invalid, "rule %s: %q is not the name of a stack or service", r.Name, name)
			}
			if list.to == &out.Stacks && strings.HasPrefix(name, teams.Prefix) {
				return nil, model.Errorf(model.Invalid, "rule %s: %q is not the name of a stack: set the rule for the team instead", r.Name, name)
			}
			*list.to = append(*list.to, name)
		}
	}
	for _, list := range []*[]string{&out.Values, &out.Stacks, &out.Except} {
		slices.Sort(*list)
		*list = slices.Compact(*list)
	}
	return out, nil
}

func oneOf(choices ...string) func(string) (string, error) {
	return func(v string) (string, error) {
		if !slices.Contains(choices, strings.ToLower(v)) {
			return "", fmt.Errorf("%q must be one of %s", v, strings.Join(choices, ", "))
		}
		return strings.ToLower(v), nil
	}
}

func missingLimits(s Set, spec *api.ServiceSpec, values []string) []Finding {
	if imagespec.PluginOf(spec.GetTask()) != nil { // limits do not apply to plugins
		return nil
	}
	limits := spec.GetTask().GetResources().GetLimits()
	o, err := containeropt.ReadOptions(spec.GetAnnotations().GetLabels())
	if err != nil {
		o = new(containeropt.Options)
	}
	has := map[string]bool{
		"memory": limits.GetMemoryBytes() > 0,
		"cpus":   limits.GetNanoCpus() > 0 || o.CPUQuota > 0,
		"pids":   spec.GetTask().GetContainer().GetPidsLimit() > 0,
	}
	flags := map[string]string{"memory": "--limit-memory", "cpus": "--limit-cpu", "pids": "--limit-pids"}
	if s.kind == containerKind {
		flags = map[string]string{"memory": "--memory", "cpus": "--cpus", "pids": "--pids-limit"}
	}
	var out []Finding
	for _, v := range values {
		if !has[v] {
			out = append(out, Finding{
				key: v, What: "tasks without a limit for " + v,
				Instead: fmt.Sprintf("set deploy.resources.limits.%s in the compose file, or %s", v, flags[v]),
			})
		}
	}
	return out
}

func readFolder(v string) (string, error) {
	if !path.IsAbs(v) {
		return "", fmt.Errorf("%q is not an absolute path", v)
	}
	clean := path.Clean(v)
	if strings.TrimSpace(clean) != clean { // Read would trim it when an exported policy is applied
		return "", fmt.Errorf("the path %q ends with a space: remove it, or rename the directory", clean)
	}
	return clean, nil
}

func bindMounts(_ Set, spec *api.ServiceSpec, values []string) []Finding {
	var out []Finding
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		folder, what := nodeFolder(m)
		allowed := func(v string) bool { return folder == v || v == "/" || strings.HasPrefix(folder, v+"/") }
		if what == "" || folder != "" && slices.ContainsFunc(values, allowed) {
			continue
		}
		instead := "use a volume"
		if len(values) > 0 {
			instead += ", or a directory under " + strings.Join(values, ", ")
		}
		f := Finding{key: what, What: what, Instead: instead}
		if !m.GetReadonly() {
			f.amount = 1
		}
		out = append(out, f)
	}
	return out
}

// nodeFolder returns the host directory that a mount exposes, and a description of the mount. what is "" if the mount
// exposes none. For some volumes the directory cannot be determined, and folder is "".
func nodeFolder(m *api.Mount) (folder, what string) {
	switch m.GetType() { //nolint:exhaustive // others show nothing of the node
	case api.Mount_BIND:
		folder = path.Clean(m.GetSource())
		return folder, "the bind mount of " + folder
	case api.Mount_VOLUME:
		d := m.GetVolumeOptions().GetDriverConfig()
		if d.GetName() != "" && d.GetName() != "local" || len(d.GetOptions()) == 0 {
			return "", ""
		}
		switch kind, device := d.GetOptions()["type"], d.GetOptions()["device"]; {
		case slices.Contains([]string{"nfs", "nfs4", "cifs", "smb3", "tmpfs", "ceph"}, kind):
			return "", ""
		case path.IsAbs(device):
			folder = path.Clean(device)
			return folder, "a volume that mounts " + folder
		case device != "" || kind != "":
			return "", fmt.Sprintf("a volume that mounts %s of type %q", device, kind)
		}
	}
	return "", ""
}

func readCapability(v string) (string, error) {
	name := capabilityName(v)
	if name == "" || strings.Trim(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ_") != "" {
		return "", fmt.Errorf("%q is not the name of a capability, such as NET_ADMIN", v)
	}
	return name, nil
}

func addedCapabilities(_ Set, spec *api.ServiceSpec, values []string) []Finding {
	var out []Finding
	for _, c := range spec.GetTask().GetContainer().GetCapabilityAdd() {
		name := capabilityName(c)
		if !slices.Contains(values, name) && !IsDefaultCapability(c) {
			out = append(out, Finding{key: name, What: "the capability " + name, Instead: "remove it from cap_add"})
		}
	}
	return out
}

func readPort(v string) (string, error) {
	n, err := strconv.ParseUint(v, 10, 16)
	if err != nil || n == 0 {
		return "", fmt.Errorf("%q is not a port number", v)
	}
	return strconv.FormatUint(n, 10), nil
}

// firstHighPort is the first unprivileged port.
const firstHighPort = 1024

func lowPorts(_ Set, spec *api.ServiceSpec, values []string) []Finding {
	var out []Finding
	for _, p := range spec.GetEndpoint().GetPorts() {
		n := strconv.FormatUint(uint64(p.GetPublishedPort()), 10)
		if p.GetPublishedPort() == 0 || p.GetPublishedPort() >= firstHighPort || slices.Contains(values, n) {
			continue
		}
		out = append(out, Finding{
			key: n + "/" + strings.ToLower(p.GetProtocol().String()), What: "the published port " + n,
			Instead: fmt.Sprintf("publish a port from %d on", firstHighPort),
		})
	}
	return out
}

// hostNetwork is the name of the network that containers share with their node.
const hostNetwork = "host"

func sharesNetwork(s Set, spec *api.ServiceSpec, _ []string) []Finding {
	for _, n := range slices.Concat(spec.GetTask().GetNetworks(), spec.GetNetworks()) { //nolint:staticcheck // old members still write it
		if n.GetTarget() == hostNetwork || s.HostNetwork != "" && n.GetTarget() == s.HostNetwork {
			return []Finding{{What: "the network host", Instead: "publish ports and use swarm networks"}}
		}
	}
	return nil
}

func readCount(v string) (string, error) {
	n, err := strconv.ParseUint(v, 10, 32)
	if err != nil || n == 0 {
		return "", fmt.Errorf("%q is not a number of tasks", v)
	}
	return strconv.FormatUint(n, 10), nil
}

func manyReplicas(_ Set, spec *api.ServiceSpec, values []string) []Finding {
	n := max(spec.GetReplicated().GetReplicas(), spec.GetReplicatedJob().GetMaxConcurrent())
	for _, v := range values {
		if most, err := strconv.ParseUint(v, 10, 32); err == nil && n > most {
			return []Finding{{What: fmt.Sprintf("%d replicas", n), Instead: "use at most " + v, amount: int64(min(n, 1<<31))}}
		}
	}
	return nil
}

func consentRuleName(c containeropt.Consent) string { return "no-" + string(c) }

// consentRule returns the rule for a privilege that Docker's services cannot have.
func consentRule(c containeropt.Consent, meaning string) Rule {
	return Rule{Name: consentRuleName(c), Meaning: meaning, Consent: c, find: func(_ Set, spec *api.ServiceSpec, _ []string) []Finding {
		labels := spec.GetAnnotations().GetLabels()
		o, err := containeropt.ReadOptions(labels)
		if err != nil {
			return nil // the invalid label is rejected elsewhere
		}
		var out []Finding
		for _, p := range o.Privileges() {
			if p.Consent == c {
				what := "label " + p.Shown(labels)
				out = append(out, Finding{key: what, What: what, Instead: "remove it, or the key of the compose file that it comes from"})
			}
		}
		return out
	}}
}
