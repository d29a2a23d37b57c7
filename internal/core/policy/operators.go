package policy

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// serviceFields lists every field of a service spec, by message. When you add a field, record here whether a service
// can use it to gain access to the host:
//
//   - A field marked ? can, depending on its value. HostAccess inspects it and everything nested in it.
//   - An operator may set the other fields, except to the values that adminOnly lists. Message-typed
//     fields have a line of their own.
//
// A field that is missing here is restricted to administrators, and TestServiceFields reports it.
const serviceFields = `
	ServiceSpec: annotations task replicated global replicated_job global_job update rollback networks endpoint
	Annotations: name labels indices
	IndexEntry: key val
	ReplicatedService: replicas
	ReplicatedJob: max_concurrent total_completions
	UpdateConfig: parallelism delay failure_action monitor max_failure_ratio order
	NetworkAttachmentConfig: target? aliases addresses driver_attachment_opts
	EndpointSpec: mode ports
	PortConfig: name protocol target_port published_port publish_mode

	TaskSpec: container attachment? generic? resources restart placement log_driver networks force_update resource_references
	ResourceRequirements: limits reservations swap_bytes memory_swappiness
	Resources: nano_cpus memory_bytes generic
	GenericResource: named_resource_spec discrete_resource_spec
	NamedGenericResource: kind value
	DiscreteGenericResource: kind value
	RestartPolicy: condition delay max_attempts window
	Placement: constraints preferences platforms max_replicas
	PlacementPreference: spread
	SpreadOver: spread_descriptor
	Platform: architecture os
	Driver: name options
	ResourceReference: resource_id resource_type

	ContainerSpec: image labels command args hostname env dir user groups privileges? init tty open_stdin read_only
	ContainerSpec: stop_signal stop_grace_period pull_options secrets configs hosts dns_config healthcheck isolation
	ContainerSpec: pidsLimit sysctls capability_add? capability_drop ulimits oom_score_adj mounts
	ContainerSpec.PullOptions: registry_auth
	ContainerSpec.DNSConfig: nameservers search options
	ContainerSpec.Ulimit: name soft hard
	SecretReference: secret_id secret_name file
	ConfigReference: config_id config_name file runtime
	FileTarget: name uid gid mode
	HealthConfig: test interval timeout retries start_period start_interval
	Mount: type? source target readonly consistency bind_options? volume_options tmpfs_options
	Mount.VolumeOptions: nocopy labels driver_config? subpath
	Mount.TmpfsOptions: size_bytes mode options
`

// fieldDecisions is the parsed form of serviceFields, keyed by full field name. The value reports whether HostAccess
// inspects the field.
type fieldDecisions map[protoreflect.FullName]bool

func newFieldDecisions() fieldDecisions {
	decisions := fieldDecisions{}
	for line := range strings.Lines(serviceFields) {
		message, fields, _ := strings.Cut(line, ":")
		parent := new(api.ServiceSpec).ProtoReflect().Descriptor().FullName().Parent()
		for field := range strings.FieldsSeq(fields) {
			name, examined := strings.CutSuffix(field, "?")
			decisions[parent+"."+protoreflect.FullName(strings.TrimSpace(message)+"."+name)] = examined
		}
	}
	return decisions
}

// undecided returns the fields that are set in m or its nested messages and are missing from serviceFields.
func (d fieldDecisions) undecided(m protoreflect.Message) []string {
	var fields []string
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		examined, decided := d[f.FullName()]
		switch {
		case !decided:
			fields = append(fields, string(f.Name()))
		case examined || !hasFields(f):
		case f.IsList():
			for i := range v.List().Len() {
				fields = append(fields, d.undecided(v.List().Get(i).Message())...)
			}
		default:
			fields = append(fields, d.undecided(v.Message())...)
		}
		return true
	})
	slices.Sort(fields)
	return fields
}

// hasFields reports whether the fields nested in f need entries of their own: f is a message, and not a well-known
// type such as a duration.
func hasFields(f protoreflect.FieldDescriptor) bool {
	return f.Message() != nil && !f.IsMap() && f.Message().ParentFile().Package() == f.ParentFile().Package()
}

// HostAccess lists the settings that give a service's tasks access to their hosts. It is empty for most services.
// shared is the ID of the "host" network.
func HostAccess(spec *api.ServiceSpec, shared string) []string {
	var by []string
	c := spec.GetTask().GetContainer()
	for _, m := range c.GetMounts() {
		d := m.GetVolumeOptions().GetDriverConfig()
		switch {
		case model.MountedImage(m) != "":
		case d.GetName() == model.PluginRuntime:
			by = append(by, "the runtime plugin")
		case m.GetType() == api.Mount_BIND:
			by = append(by, "the bind mount of "+m.GetSource())
		case len(d.GetOptions()) > 0 || d.GetName() != "" && d.GetName() != "local":
			by = append(by, "the volume driver options of "+m.GetTarget())
		case m.GetType() != api.Mount_VOLUME && m.GetType() != api.Mount_TMPFS && !model.IsClusterMount(m):
			by = append(by, "the mount of "+m.GetTarget())
		}
	}
	if added := c.GetCapabilityAdd(); len(added) > 0 {
		by = append(by, "the added capabilities "+strings.Join(added, ", "))
	}
	if !proto.Equal(restrictions(c.GetPrivileges()), c.GetPrivileges()) {
		by = append(by, "changed privileges")
	}
	networks := slices.Concat(spec.GetTask().GetNetworks(), spec.GetNetworks()) //nolint:staticcheck // old members still write it
	if slices.ContainsFunc(networks, func(n *api.NetworkAttachmentConfig) bool {
		return n.GetTarget() == shared || n.GetTarget() == hostNetwork
	}) {
		by = append(by, "the network of the host")
	}
	by = append(by, reachingLabels(spec)...)
	if spec.GetTask().GetContainer() == nil && spec.GetTask().GetRuntime() != nil {
		by = append(by, "a runtime other than containers")
	}
	for _, field := range newFieldDecisions().undecided(spec.ProtoReflect()) {
		by = append(by, "the setting "+field)
	}
	return by
}

// reachingLabels describes the option labels that give a service access to its hosts.
func reachingLabels(spec *api.ServiceSpec) []string {
	labels := spec.GetAnnotations().GetLabels()
	o, err := model.ReadOptions(labels)
	if err != nil { // managers reject such a spec
		return []string{"a label that cannot be read"}
	}
	var by []string
	for _, p := range o.Privileges() {
		by = append(by, "the label "+p.Label)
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
// An operator may still scale such a service and force its tasks to be recreated. old is nil for a new service, and
// shared is as for HostAccess.
func NeedsAdmin(old, spec *api.ServiceSpec, shared string) string {
	if old != nil && onlyScaled(old, spec) {
		return ""
	}
	by := HostAccess(spec, shared)
	if old != nil {
		by = append(by, HostAccess(old, shared)...)
	}
	had := adminOnly(old)
	by = append(by, slices.DeleteFunc(adminOnly(spec), func(setting string) bool { return slices.Contains(had, setting) })...)
	if len(by) == 0 {
		return ""
	}
	if option, _, _ := strings.Cut(by[0], "="); strings.HasPrefix(option, logOption) && !strings.HasSuffix(by[0], "=-1") {
		return option // refusals are audited, and the value may hold a password
	}
	return by[0]
}

// onlyScaled reports whether two specs differ at most in the replica count, the force-update counter, registry
// credentials for the same image, and secret IDs. A rotation moves a secret's name to a new ID.
func onlyScaled(old, spec *api.ServiceSpec) bool {
	old, spec = model.Clone(old), model.Clone(spec)
	for _, s := range []*api.ServiceSpec{old, spec} {
		if r := s.GetReplicated(); r != nil {
			r.Replicas = 0
		}
		if s.GetTask() != nil {
			s.Task.ForceUpdate = 0
		}
		if c := s.GetTask().GetContainer(); c != nil {
			c.PullOptions = nil
			for _, ref := range c.GetSecrets() {
				ref.SecretId = ""
			}
		}
	}
	return proto.Equal(old, spec)
}
