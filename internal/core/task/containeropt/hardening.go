package containeropt

import (
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
)

const (
	// HardenedLabel is the task label with a comma-separated list of the security defaults applied to its container. It
	// is set when the task is scheduled, so that later changes to the defaults do not affect the task.
	HardenedLabel = "skep.hardened"
	// NoDefaultLabel is the service label with a comma-separated list of the security defaults that it opts out of.
	NoDefaultLabel = "skep.no-default"
)

// The names of the security defaults. They match flags of `docker run`.
const (
	DefaultReadOnly        = "read-only"
	DefaultNoNewPrivileges = "no-new-privileges"
	DefaultCapDrop         = "cap-drop"
	DefaultUserNS          = "userns"

	everyDefault    = "all" // in NoDefaultLabel
	everyCapability = "ALL"
)

// defaultNames returns the names of all defaults.
func defaultNames() []string {
	return []string{DefaultReadOnly, DefaultNoNewPrivileges, DefaultCapDrop, DefaultUserNS}
}

// writable returns the directories that most programs write to. A container whose root file system is made read-only
// by a default gets a tmpfs on each.
func writable() []string { return []string{"/run", "/tmp", "/var/tmp"} }

// Hardening is a set of additional restrictions on a container. The zero value changes nothing.
type Hardening struct {
	ReadOnly        bool
	NoNewPrivileges bool
	UserNS          bool     // needs LevelTeams; it has no field in the container spec, so nodes read it from HardenedLabel
	CapDrop         []string // without CAP_, sorted; ALL stands alone
}

// ReadHardening parses the output of [Hardening.Values]. It also accepts forms that users write: several capabilities
// after one =, and the Compose spelling of names.
func ReadHardening(values []string) (Hardening, error) {
	var h Hardening
	for _, v := range values {
		name, rest, given := strings.Cut(strings.TrimSpace(v), "=")
		name = strings.ReplaceAll(strings.ToLower(name), "_", "-")
		switch {
		case name == DefaultCapDrop && rest != "":
			for c := range strings.SplitSeq(rest, ",") {
				c = strings.TrimPrefix(strings.ToUpper(strings.TrimSpace(c)), "CAP_")
				if c != everyCapability && !slices.Contains(Capabilities(), c) {
					return h, model.Errorf(model.Invalid, "default %q: there is no capability %q: use ALL, or names such as NET_RAW", v, c)
				}
				h.CapDrop = append(h.CapDrop, c)
			}
		case name == DefaultCapDrop:
			return h, model.Errorf(model.Invalid, "default %q needs capabilities: cap-drop=ALL, or cap-drop=NET_RAW,MKNOD", v)
		case given && rest != "true":
			return h, model.Errorf(model.Invalid, "default %q: write %s alone to set it; `skep defaults rm %s` removes it", v, name, name)
		case name == DefaultReadOnly:
			h.ReadOnly = true
		case name == DefaultNoNewPrivileges:
			h.NoNewPrivileges = true
		case name == DefaultUserNS:
			h.UserNS = true
		default:
			return h, unknownDefault(v)
		}
	}
	h.CapDrop = dropped(h.CapDrop)
	return h, nil
}

func unknownDefault(name string) error {
	return model.Errorf(model.Invalid, "there is no default %q: choose from %s", name, strings.Join(defaultNames(), ", "))
}

// dropped normalizes capability names to the form of Hardening.CapDrop.
func dropped(names []string) []string {
	if slices.Contains(names, everyCapability) {
		return []string{everyCapability}
	}
	names = slices.Clone(names)
	slices.Sort(names)
	return slices.Compact(names)
}

// Values returns the restrictions as a sorted list.
func (h Hardening) Values() []string {
	var out []string
	for _, c := range h.CapDrop {
		out = append(out, DefaultCapDrop+"="+c)
	}
	if h.NoNewPrivileges {
		out = append(out, DefaultNoNewPrivileges)
	}
	if h.ReadOnly {
		out = append(out, DefaultReadOnly)
	}
	if h.UserNS {
		out = append(out, DefaultUserNS)
	}
	return out
}

// With returns the union of h and other.
func (h Hardening) With(other Hardening) Hardening {
	return Hardening{
		ReadOnly: h.ReadOnly || other.ReadOnly, NoNewPrivileges: h.NoNewPrivileges || other.NoNewPrivileges,
		UserNS: h.UserNS || other.UserNS, CapDrop: dropped(slices.Concat(h.CapDrop, other.CapDrop)),
	}
}

// Covers reports whether h includes every restriction in other.
func (h Hardening) Covers(other Hardening) bool {
	return slices.Equal(h.With(other).Values(), h.Values())
}

// Without returns h without the named defaults.
func (h Hardening) Without(names []string) (Hardening, error) {
	for _, n := range names {
		switch n = strings.ReplaceAll(strings.ToLower(strings.TrimSpace(n)), "_", "-"); n {
		case everyDefault:
			h = Hardening{}
		case DefaultReadOnly:
			h.ReadOnly = false
		case DefaultNoNewPrivileges:
			h.NoNewPrivileges = false
		case DefaultCapDrop:
			h.CapDrop = nil
		case DefaultUserNS:
			h.UserNS = false
		default:
			return h, unknownDefault(n)
		}
	}
	return h, nil
}

// Defaults holds the default security options for services that do not set their own, keyed by stack name. The key
// "" applies to the whole swarm.
type Defaults map[string]Hardening

// Merge combines the entries for all spellings of a stack into one, and returns its key. A stack keeps the spelling
// that it has in d.
func (d Defaults) Merge(stack string) string {
	spellings := slices.DeleteFunc(slices.Sorted(maps.Keys(d)), func(key string) bool { return !stackname.Same(key, stack) })
	if len(spellings) == 0 {
		return stack
	}
	for _, other := range spellings[1:] {
		d[spellings[0]] = d[spellings[0]].With(d[other])
		delete(d, other)
	}
	return spellings[0]
}

// For returns the defaults that apply to a service's new containers: those of the swarm and of its stack, minus what
// the service sets itself or opts out of. The stack is determined from the service's name.
func (d Defaults) For(a *api.Annotations, spec *api.TaskSpec) Hardening {
	var h Hardening
	if len(d) == 0 || spec.GetContainer() == nil {
		return h
	}
	for stack, more := range d {
		if stack == "" || stackname.Contains(stack, a.GetName()) {
			h = h.With(more)
		}
	}
	h, err := h.Without(NoDefaults(a.GetLabels()))
	if err != nil { // the service names a default that only newer versions know
		return Hardening{}
	}
	c := spec.GetContainer()
	h.ReadOnly = h.ReadOnly && !c.GetReadOnly()
	o, err := ReadOptions(a.GetLabels())
	if err != nil {
		o = new(Options) // nodes will reject the service's tasks
	}
	h.UserNS = h.UserNS && o.UserNS == ""
	for _, v := range o.SecurityOpt {
		if name, _ := securityOpt(v); name == DefaultNoNewPrivileges {
			h.NoNewPrivileges = false
		}
	}
	h.NoNewPrivileges = h.NoNewPrivileges && !c.GetPrivileges().GetNoNewPrivileges()
	has := NormalCapabilities(slices.Concat(c.GetCapabilityDrop(), c.GetCapabilityAdd()))
	h.CapDrop = slices.DeleteFunc(slices.Clone(h.CapDrop), func(name string) bool {
		return o.Privileged || slices.Contains(has, everyCapability) || slices.Contains(has, name)
	})
	return h
}

// NoDefaults returns the names of the defaults that a service with these labels opts out of.
func NoDefaults(labels map[string]string) []string {
	if value := labels[NoDefaultLabel]; value != "" {
		return strings.Split(value, ",")
	}
	return nil
}

// SetHardening records on a task which defaults apply to its container.
func SetHardening(t *api.Task, h Hardening) {
	if values := h.Values(); len(values) > 0 {
		model.SetTaskLabel(t, HardenedLabel, strings.Join(values, ","))
	}
}

// HardeningOf returns what SetHardening recorded.
func HardeningOf(t *api.Task) Hardening {
	value, ok := t.GetAnnotations().GetLabels()[HardenedLabel]
	if !ok {
		return Hardening{}
	}
	h, err := ReadHardening(strings.Split(value, ","))
	if err != nil { // a newer manager wrote it
		return Hardening{}
	}
	return h
}

// Hardened returns the task that the node should run, with its defaults applied to Docker's standard spec fields,
// which every node supports. It does not modify t.
func Hardened(t *api.Task) *api.Task {
	h := HardeningOf(t)
	if len(h.Values()) == 0 || t.GetSpec().GetContainer() == nil {
		return t
	}
	t = model.Clone(t)
	h.Apply(t.GetSpec().GetContainer())
	return t
}

// Apply sets the restrictions in a container spec.
func (h Hardening) Apply(c *api.ContainerSpec) {
	if h.ReadOnly && !c.GetReadOnly() {
		c.ReadOnly = true
		for _, dir := range writable() {
			if !slices.ContainsFunc(c.GetMounts(), func(m *api.Mount) bool { return strings.TrimRight(m.GetTarget(), "/") == dir }) {
				c.Mounts = append(c.Mounts, &api.Mount{Type: api.Mount_TMPFS, Target: dir, TmpfsOptions: &api.Mount_TmpfsOptions{Mode: 0o1777}})
			}
		}
	}
	if h.NoNewPrivileges {
		if c.GetPrivileges() == nil {
			c.Privileges = new(api.Privileges)
		}
		c.Privileges.NoNewPrivileges = true
	}
	for _, name := range h.CapDrop {
		if name != everyCapability {
			name = "CAP_" + name
		}
		c.CapabilityDrop = append(c.CapabilityDrop, name)
	}
}

// Capabilities returns the names of the Linux capabilities, without the CAP_ prefix.
func Capabilities() []string {
	return strings.Fields(`
		AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND BPF CHECKPOINT_RESTORE CHOWN DAC_OVERRIDE DAC_READ_SEARCH
		FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE LINUX_IMMUTABLE MAC_ADMIN MAC_OVERRIDE MKNOD NET_ADMIN
		NET_BIND_SERVICE NET_BROADCAST NET_RAW PERFMON SETFCAP SETGID SETPCAP SETUID SYSLOG SYS_ADMIN SYS_BOOT
		SYS_CHROOT SYS_MODULE SYS_NICE SYS_PACCT SYS_PTRACE SYS_RAWIO SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG WAKE_ALARM`)
}

// DefaultCapabilities returns those that Docker gives a container, without the CAP_ prefix.
func DefaultCapabilities() []string {
	return strings.Fields(`
		CHOWN DAC_OVERRIDE FSETID FOWNER MKNOD NET_RAW SETGID SETUID SETFCAP SETPCAP NET_BIND_SERVICE SYS_CHROOT KILL AUDIT_WRITE`)
}

// NormalCapabilities rewrites a list of capabilities as a sorted set of names without the prefix CAP_.
func NormalCapabilities(names []string) []string {
	for i, n := range names {
		names[i] = strings.TrimPrefix(strings.ToUpper(n), "CAP_")
	}
	slices.Sort(names)
	return slices.Compact(names)
}
