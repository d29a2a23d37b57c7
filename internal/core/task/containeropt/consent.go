package containeropt

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// AllowedLabel is set on a task whose options require consents. It is a comma-separated list of those that were
// granted when the task was scheduled. Nodes refuse to run such a task without the label, because a manager that
// does not support consents would schedule it regardless.
const AllowedLabel = "skep.allowed"

// Consent names a host privilege that Docker's services cannot have. An administrator must grant it for the swarm
// before a service may use it.
type Consent string

// The consents.
const (
	// ConsentPrivileged gives containers full root privileges on the host.
	ConsentPrivileged Consent = "privileged"
	// ConsentDevices gives containers access to host devices.
	ConsentDevices Consent = "devices"
	// ConsentHostNamespaces lets containers share the host's PID, IPC, UTS and cgroup namespaces, and set their cgroup
	// parent.
	ConsentHostNamespaces Consent = "host-namespaces"
	// ConsentPlugins lets services install plugins and storage drivers on nodes.
	ConsentPlugins Consent = "plugins"
	// ConsentBuilds lets operators build the images of a stack on the managers.
	ConsentBuilds Consent = "builds"
)

// Consents returns all consents, in the order in which they are shown.
func Consents() []Consent {
	return []Consent{ConsentPrivileged, ConsentDevices, ConsentHostNamespaces, ConsentPlugins, ConsentBuilds}
}

// Meaning describes what a consent allows services to do.
func (c Consent) Meaning() string {
	switch c {
	case ConsentPrivileged:
		return "run privileged containers, which have full root access to the node"
	case ConsentDevices:
		return "use the node's devices, including GPUs"
	case ConsentHostNamespaces:
		return "share the node's PID, IPC, UTS and cgroup namespaces"
	case ConsentPlugins:
		return "install plugins and storage drivers on the node"
	case ConsentBuilds:
		return "have their images built on the managers by operators and git jobs"
	}
	return ""
}

// NeededConsents returns the consents that powers require, sorted and deduplicated.
func NeededConsents(powers []Privilege) []Consent {
	var out []Consent
	for _, p := range powers {
		if p.Consent != "" {
			out = append(out, p.Consent)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// SetAllowed records on a task that the consents it requires have been granted.
func SetAllowed(t *api.Task, needed []Consent) {
	if len(needed) == 0 {
		return
	}
	names := make([]string, len(needed))
	for i, c := range needed {
		names[i] = string(c)
	}
	model.SetTaskLabel(t, AllowedLabel, strings.Join(names, ","))
}

// AllowedTo returns the consents that SetAllowed recorded.
func AllowedTo(t *api.Task) []Consent {
	var out []Consent
	for name := range strings.SplitSeq(t.GetAnnotations().GetLabels()[AllowedLabel], ",") {
		out = append(out, Consent(name))
	}
	return out
}

// Privilege is a service option that gives containers access to their host.
type Privilege struct {
	Label string
	// Consent is "" if Docker's services have equivalent access. Then it only takes an administrator to set the option.
	Consent Consent
}

// Shown formats the option and its value in labels for display. Values that can contain passwords are omitted.
func (p Privilege) Shown(labels map[string]string) string {
	if HoldsHooks(p.Label) {
		return p.Label + " with privileged"
	}
	return p.Label + "=" + labels[p.Label]
}

// Privileges returns the options that give containers access to their host.
func (o *Options) Privileges() []Privilege {
	var out []Privilege
	add := func(set bool, flag string, needs Consent) {
		if set {
			out = append(out, Privilege{OptionLabel(flag), needs})
		}
	}
	add(o.Privileged, "privileged", ConsentPrivileged)
	free := func(h Hook) bool { return h.Privileged }
	add(slices.ContainsFunc(o.PostStart, free), postStart, ConsentPrivileged)
	add(slices.ContainsFunc(o.PreStop, free), preStop, ConsentPrivileged)
	add(len(o.Devices)+len(o.CDI) > 0, "device", ConsentDevices)
	add(len(o.DeviceRules) > 0, "device-cgroup-rule", ConsentDevices)
	add(o.GPUs != nil, "gpus", ConsentDevices)
	add(o.PID == "host", "pid", ConsentHostNamespaces)
	add(o.IPC == "host", "ipc", ConsentHostNamespaces)
	add(o.UTS == "host", "uts", ConsentHostNamespaces)
	add(o.CgroupNS == "host", "cgroupns", ConsentHostNamespaces)
	add(o.CgroupParent != "", "cgroup-parent", ConsentHostNamespaces)
	add(o.CSI.Role != "", csiOption, ConsentPlugins)
	add(o.UserNS == "host", "userns", "")
	if loose := loosening(o.SecurityOpt); loose {
		needs := Consent("")
		if slices.ContainsFunc(o.SecurityOpt, func(v string) bool { return strings.HasPrefix(v, "systempaths") }) {
			needs = ConsentPrivileged // Docker's services have no field for it
		}
		add(true, "security-opt", needs)
	}
	if len(o.Annotations) > 0 {
		needs := Consent("")
		for key := range o.Annotations {
			if strings.HasPrefix(key, "run.oci.") || strings.HasPrefix(key, "org.criu.") {
				needs = ConsentPrivileged // the OCI runtime interprets these; they include syscall filters and hooks
			}
		}
		add(true, "annotation", needs)
	}
	add(o.OOMKillDisable, "oom-kill-disable", "")
	add(o.RTPeriod+o.RTRuntime > 0, "cpu-rt-runtime", "")
	return out
}

// loosening reports whether security options weaken the default confinement.
func loosening(values []string) bool {
	return slices.ContainsFunc(values, func(v string) bool {
		name, rest := securityOpt(v)
		return (name != "label" || rest != "disable") && (name != "no-new-privileges" || rest == "false") && rest != "builtin"
	})
}

// Missing returns the first of a service's powers that requires a consent that has not been granted. If there is
// none, ok is false.
func Missing(powers []Privilege, given []Consent) (p Privilege, ok bool) {
	i := slices.IndexFunc(powers, func(p Privilege) bool { return p.Consent != "" && !slices.Contains(given, p.Consent) })
	if i < 0 {
		return Privilege{}, false
	}
	return powers[i], true
}
