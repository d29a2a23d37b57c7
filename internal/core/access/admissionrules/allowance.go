package admissionrules

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// Allowance is what decides, apart from its spec, whether an operator may change or enter a service.
type Allowance struct {
	// HostNetwork is the ID of the "host" network.
	HostNetwork string
	// Grants are those that the operator may use in the service.
	Grants grants.List
	// Dropped are the capabilities that the swarm's defaults take from the service, as in containeropt.Hardening.
	Dropped []string
}

// AllowanceOf returns the allowance of an operator with a scope, for the service with a name.
func AllowanceOf(s *store.Snapshot, scope users.Scope, service string) Allowance {
	s = s.Whole()
	owners := teams.Of(s)
	// The service's own settings must not count: with cap_drop, or by opting out, it would hide the default.
	plain := &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: new(api.ContainerSpec)}}
	return Allowance{
		HostNetwork: s.IDByName(model.Networks, hostNetwork),
		Grants:      owners.GrantsFor(scope, service),
		Dropped:     owners.Defaults(s.Defaults(), service).For(&api.Annotations{Name: service}, plain).CapDrop,
	}
}

// Missing returns the grants that a stack lacks for the bind mounts and capabilities of a service. They may be invalid.
func (a Allowance) Missing(stack string, spec *api.ServiceSpec) (missing grants.List) {
	c := spec.GetTask().GetContainer()
	for _, m := range c.GetMounts() {
		if m.GetType() == api.Mount_BIND && !a.allowsSource(m) {
			missing = missing.With(MountGrant(stack, m))
		}
	}
	if slices.ContainsFunc(c.GetCapabilityAdd(), func(name string) bool { return IsDefaultCapability(name) && !a.allowsCapability(name) }) {
		missing = missing.With(grants.New(stackname.Key(stack), grants.DefaultCapabilities, ""))
	}
	return missing
}

// MountGrant returns the grant that a stack needs for a bind mount.
func MountGrant(stack string, m *api.Mount) *skepv1.StackGrant {
	return grants.Normal(&skepv1.StackGrant{Stack: stack, Kind: grants.Mount, Name: m.GetSource(), ReadOnly: m.GetReadonly()})
}

// bindAccess describes what needs an admin in a bind mount of a service, or returns "".
func (a Allowance) bindAccess(spec *api.ServiceSpec, m *api.Mount) string {
	mount, o := "the bind mount of "+m.GetSource(), m.GetBindOptions()
	switch {
	case isTimeZone(m) && !m.GetReadonly():
		return mount + " without :ro"
	case !a.allowsSource(m):
		return mount
	case o.GetPropagation() != api.Mount_BindOptions_RPRIVATE && o.GetPropagation() != api.Mount_BindOptions_PRIVATE:
		return "propagation on " + mount
	case o.GetReadonlynonrecursive():
		return "writable submounts in " + mount
	case spec.GetAnnotations().GetLabels()[containeropt.RelabelLabel] != "": // for any target, since that can be a template
		return "SELinux relabeling and " + mount
	}
	return ""
}

func isTimeZone(m *api.Mount) bool {
	return m.GetSource() == "/etc/localtime" || m.GetSource() == "/etc/timezone"
}

func (a Allowance) allowsSource(m *api.Mount) bool {
	onlyReads := m.GetReadonly() && !m.GetBindOptions().GetCreatemountpoint()
	return isTimeZone(m) && onlyReads || a.Grants.Covers(MountGrant("", m))
}

func (a Allowance) allowsCapability(name string) bool {
	isDropped := slices.Contains(a.Dropped, "ALL") || slices.Contains(a.Dropped, capabilityName(name))
	return IsDefaultCapability(name) && (!isDropped || a.Grants.Has(grants.DefaultCapabilities, ""))
}

// IsDefaultCapability reports whether a container has a capability, in any spelling, unless that is dropped.
func IsDefaultCapability(name string) bool {
	return slices.Contains(containeropt.DefaultCapabilities(), capabilityName(name))
}

func capabilityName(given string) string { return strings.TrimPrefix(strings.ToUpper(given), "CAP_") }
