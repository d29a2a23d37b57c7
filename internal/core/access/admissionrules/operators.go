package admissionrules

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

var classesOfFields = fieldClasses() //nolint:gochecknoglobals // constant, and too slow to parse for each service

// UnclassifiedFields returns the fields that are set in a spec and have no class. They require an admin.
func UnclassifiedFields(spec proto.Message) []string {
	return classesOfFields.unclassified(spec.ProtoReflect())
}

func (c classes) unclassified(m protoreflect.Message) []string {
	var fields []string
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch class := c[string(f.FullName())]; {
		case class == Unclassified:
			fields = append(fields, string(f.Name()))
		case class == AdminOnly || !hasFields(f):
		case f.IsList():
			for i := range v.List().Len() {
				fields = append(fields, c.unclassified(v.List().Get(i).Message())...)
			}
		default:
			fields = append(fields, c.unclassified(v.Message())...)
		}
		return true
	})
	slices.Sort(fields)
	return fields
}

// covers reports whether unclassified finds nothing in any message of a type.
func (c classes) covers(message protoreflect.MessageDescriptor) bool {
	for i := range message.Fields().Len() {
		f := message.Fields().Get(i)
		class := c[string(f.FullName())]
		isSearched := class != AdminOnly && hasFields(f)
		if class == Unclassified || isSearched && !c.covers(f.Message()) {
			return false
		}
	}
	return true
}

// hasFields reports whether the fields nested in f need entries of their own: f is a message, and not a well-known
// type such as a duration.
func hasFields(f protoreflect.FieldDescriptor) bool {
	return f.Message() != nil && !f.IsMap() && f.Message().ParentFile().Package() == f.ParentFile().Package()
}

// HostAccess lists the settings that give a service's tasks access to their hosts, beyond what an operator is allowed.
// It is empty for most services.
func HostAccess(spec *api.ServiceSpec, allowed Allowance) []string {
	by := classifiedAccess(spec, allowed)
	for _, field := range UnclassifiedFields(spec) {
		by = append(by, "the setting "+field)
	}
	return by
}

// classifiedAccess is HostAccess without the fields that have no class.
func classifiedAccess(spec *api.ServiceSpec, allowed Allowance) []string {
	var by []string
	c := spec.GetTask().GetContainer()
	for _, m := range c.GetMounts() {
		d := m.GetVolumeOptions().GetDriverConfig()
		switch {
		case imagespec.MountedImage(m) != "":
		case d.GetName() == imagespec.PluginRuntime:
			by = append(by, "the runtime plugin")
		case m.GetType() == api.Mount_BIND:
			if access := allowed.bindAccess(spec, m); access != "" {
				by = append(by, access)
			}
		case len(d.GetOptions()) > 0 || d.GetName() != "" && d.GetName() != "local":
			by = append(by, "the volume driver options of "+m.GetTarget())
		case m.GetType() != api.Mount_VOLUME && m.GetType() != api.Mount_TMPFS && !volumespec.IsClusterMount(m):
			by = append(by, "the mount of "+m.GetTarget())
		}
	}
	if added := slices.DeleteFunc(slices.Clone(c.GetCapabilityAdd()), allowed.allowsCapability); len(added) > 0 {
		by = append(by, "the added capabilities "+strings.Join(added, ", "))
	}
	if !proto.Equal(restrictions(c.GetPrivileges()), c.GetPrivileges()) {
		by = append(by, "changed privileges")
	}
	networks := slices.Concat(spec.GetTask().GetNetworks(), spec.GetNetworks()) //nolint:staticcheck // old members still write it
	if slices.ContainsFunc(networks, func(n *api.NetworkAttachmentConfig) bool {
		return n.GetTarget() == allowed.HostNetwork || n.GetTarget() == hostNetwork
	}) {
		by = append(by, "the network of the host")
	}
	by = append(by, reachingLabels(spec)...)
	if spec.GetTask().GetContainer() == nil && spec.GetTask().GetRuntime() != nil {
		by = append(by, "a runtime other than containers")
	}
	return by
}

// reachingLabels describes the option labels that give a service access to its hosts.
func reachingLabels(spec *api.ServiceSpec) []string {
	labels := spec.GetAnnotations().GetLabels()
	o, err := containeropt.ReadOptions(labels)
	if err != nil { // managers reject such a spec
		return []string{"a label that cannot be read"}
	}
	var by []string
	for _, p := range o.Privileges() {
		by = append(by, "the label "+p.Label)
	}
	for _, label := range containeropt.OptionLabels(labels) {
		if labelClasses()[label] == Unclassified {
			by = append(by, "the label "+label)
		}
	}
	return by
}

// restrictions returns the subset of privilege settings that only restrict a container.
func restrictions(p *api.Privileges) *api.Privileges {
	if p == nil {
		return nil
	}
	return &api.Privileges{NoNewPrivileges: p.GetNoNewPrivileges()}
}

// NeedsAdmin returns a setting of a service that requires the admin role, or "" if an operator may write the service.
// An operator may still scale such a service and force its tasks to be recreated. old is nil for a new service.
func NeedsAdmin(old, spec *api.ServiceSpec, allowed Allowance) string {
	by := HostAccess(spec, allowed)
	if old != nil && SameProgram(old, spec) && slices.Equal(by, HostAccess(old, allowed)) {
		return ""
	}
	if old != nil {
		by = append(by, HostAccess(old, allowed)...)
	}
	by = append(by, AddedAdminOnly(old, spec)...)
	if len(by) == 0 {
		return ""
	}
	if option, _, _ := strings.Cut(by[0], "="); strings.HasPrefix(option, logOption) && !strings.HasSuffix(by[0], "=-1") {
		return option // refusals are audited, and the value may hold a password
	}
	return by[0]
}

// SameProgram reports whether two specs differ at most in the number of replicas, a forced restart, registry
// credentials, and the label that a deployment from git gives every service. Another value of a secret counts as a
// change, because a secret can be a script or a configuration file.
func SameProgram(old, spec *api.ServiceSpec) bool {
	old, spec = specdiff.Normal(old), specdiff.Normal(spec)
	for _, s := range []*api.ServiceSpec{old, spec} {
		if labels := s.GetAnnotations().GetLabels(); labels[volumespec.FilesLabel] == volumespec.FilesCopy {
			delete(labels, volumespec.FilesLabel)
		}
		if r := s.GetReplicated(); r != nil {
			r.Replicas = 0
		}
		if c := s.GetTask().GetContainer(); c != nil {
			s.Task.ForceUpdate, c.PullOptions = 0, nil
		}
	}
	return proto.Equal(old, spec)
}
