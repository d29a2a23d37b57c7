package stackcopies

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/warning"
)

// This file says what keeps a copy apart from its source.

// VolumeLabel is on the mounts of a copy, and names its source. Only a node knows that a volume exists there with a driver
// or its options, which may lead to the data of the source. It refuses to mount such a volume with this label.
const VolumeLabel = "skep.copy-of"

// serviceTemplate stands for the name of the service in that of a volume.
const serviceTemplate = "{{.Service.Name}}"

// Services returns the services of a stack by name, whatever the snapshot's scope. One-off commands are left out.
func Services(s *store.Snapshot, stack string) (list []*api.Service) {
	for service := range s.Whole().ServicesOfStack(stack) {
		if a := service.GetSpec().GetAnnotations(); stackname.OfService(a) != "" && workload.OneOffOf(a) == "" {
			list = append(list, service)
		}
	}
	slices.SortFunc(list, func(a, b *api.Service) int { return cmp.Compare(model.NameOf(a), model.NameOf(b)) })
	return list
}

// ShortName returns the name of a service or a volume without that of its stack.
func ShortName(stack, name string) string {
	if stackname.Contains(stack, name) {
		return name[len(stack)+1:]
	}
	return name
}

// SourceOf returns the source of a service's mount, with the name of the service in place of its template.
func SourceOf(spec *api.ServiceSpec, m *api.Mount) string {
	if m.GetType() == api.Mount_BIND {
		return path.Clean(m.GetSource())
	}
	return strings.ReplaceAll(m.GetSource(), serviceTemplate, spec.GetAnnotations().GetName())
}

// OwnsVolume reports whether the name of a volume, which may be a template, is within a stack.
func OwnsVolume(stack, name string) bool {
	return stackname.Contains(stack, name) || strings.HasPrefix(name, serviceTemplate)
}

// IsShared reports whether a copy may mount a path of a node for writing, as its source does: a socket or a device.
func IsShared(p string) bool {
	isKernel := hostpath.Within("/dev", p) && !hostpath.Within("/dev/shm", p) || hostpath.Within("/proc", p) || hostpath.Within("/sys", p)
	return isKernel || strings.HasSuffix(path.Clean(p), ".sock")
}

// BecomesVolume reports whether a copy gets a volume in place of a writable path of a node. Besides the paths of data,
// that holds for temporary files and logs, the volumes of Docker, and the directories in which servers have their
// sockets. The other paths are those of the host's system, which a copy can only read.
func BecomesVolume(p string) bool {
	isWithin := func(dir string) bool { return hostpath.Within(dir, p) }
	isBelow := func(dir string) bool { return strings.HasPrefix(path.Clean(p), dir+"/") }
	isOfServices := slices.ContainsFunc([]string{"/tmp", "/var/tmp", "/var/log", "/dev/shm"}, isWithin) ||
		slices.ContainsFunc([]string{"/run", "/var/run", "/var/lib/docker/volumes"}, isBelow)
	return !IsShared(p) && (hostpath.MayHoldData(p) || isOfServices)
}

// Mark gives the named volumes of a service in a copy the label VolumeLabel. It changes no other spec.
func Mark(s *store.Snapshot, spec *api.ServiceSpec) {
	c := OfService(s, spec)
	if c == nil {
		return
	}
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		if !volumespec.IsNodeVolume(m) || volumespec.IsImplicit(m) {
			continue
		}
		labels := map[string]string{}
		maps.Copy(labels, m.GetVolumeOptions().GetLabels())
		labels[VolumeLabel] = c.GetSource()
		m.VolumeOptions = cmp.Or(m.GetVolumeOptions(), new(api.Mount_VolumeOptions))
		m.VolumeOptions.Labels = labels
	}
}

// Faults returns the reasons why a spec, which may be nil, cannot be that of a service in a copy.
func Faults(s *store.Snapshot, c *skepv1.StackCopy, spec *api.ServiceSpec) (list []string) {
	source := Services(s, c.GetSource())
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		if what := foreignMount(c, source, spec, m); what != "" {
			list = append(list, fmt.Sprintf("stack %s is a copy of %s, and cannot mount %s: mount a plain volume whose name begins with %[1]s_, "+
				"as `skep deploy` does by itself", c.GetStack(), c.GetSource(), what))
		}
	}
	for _, ref := range spec.GetTask().GetContainer().GetSecrets() {
		if name := ref.GetSecretName(); isSecretOfSource(c, source, name) {
			list = append(list, fmt.Sprintf("stack %s is a copy of %s, and gets none of its secrets, such as %s: name the secret after the stack "+
				"in the compose file, as in `name: ${COMPOSE_PROJECT_NAME}_%s`", c.GetStack(), c.GetSource(), name, ShortName(c.GetSource(), name)))
		}
	}
	return list
}

// foreignMount describes a mount through which a copy could reach other data than its own, or returns "".
func foreignMount(c *skepv1.StackCopy, source []*api.Service, spec *api.ServiceSpec, m *api.Mount) string {
	name, driver := SourceOf(spec, m), m.GetVolumeOptions().GetDriverConfig()
	mountsIt := func(service *api.Service) bool {
		return slices.ContainsFunc(service.GetSpec().GetTask().GetContainer().GetMounts(), func(other *api.Mount) bool {
			return SourceOf(service.GetSpec(), other) == name
		})
	}
	switch {
	case m.GetType() == api.Mount_BIND && !m.GetReadonly() && !IsShared(name):
		return name + " for writing"
	case m.GetType() == api.Mount_CLUSTER:
		return "the cluster volume " + name
	case m.GetType() != api.Mount_VOLUME || imagespec.MountedImage(m) != "":
		return ""
	case cmp.Or(driver.GetName(), "local") != "local" || len(driver.GetOptions()) > 0:
		return "a volume with a driver or its options at " + m.GetTarget()
	case name != "" && (!OwnsVolume(c.GetStack(), name) || slices.ContainsFunc(source, mountsIt)):
		return "volume " + name
	default:
		return ""
	}
}

func isSecretOfSource(c *skepv1.StackCopy, source []*api.Service, name string) bool {
	usesIt := func(service *api.Service) bool {
		return slices.ContainsFunc(service.GetSpec().GetTask().GetContainer().GetSecrets(), func(ref *api.SecretReference) bool {
			return strings.EqualFold(ref.GetSecretName(), name)
		})
	}
	return !stackname.Contains(c.GetStack(), name) && slices.ContainsFunc(source, usesIt)
}

// NetworkWarnings is SharedNetworks for the networks that a service joins, if it belongs to a copy. old may be nil.
func NetworkWarnings(s *store.Snapshot, old, spec *api.ServiceSpec) (list []warning.Warning) {
	c := OfService(s, spec)
	if c == nil {
		return nil
	}
	var joined []string
	for _, a := range model.NetworksOf(spec) {
		if !slices.ContainsFunc(model.NetworksOf(old), func(had *api.NetworkAttachmentConfig) bool { return had.GetTarget() == a.GetTarget() }) {
			joined = append(joined, a.GetTarget())
		}
	}
	for _, text := range SharedNetworks(s.Whole(), c, joined) {
		list = append(list, warning.Warning{Code: warning.Network, Text: text, Protected: true})
	}
	return list
}

// SharedNetworks describes those of some networks, by ID, in which a copy would reach a service of its source by the name
// that this has in the compose file.
func SharedNetworks(s *store.Snapshot, c *skepv1.StackCopy, ids []string) (list []string) {
	for _, service := range Services(s, c.GetSource()) {
		short := ShortName(c.GetSource(), model.NameOf(service))
		for _, a := range model.NetworksOf(service.GetSpec()) {
			if slices.Contains(ids, a.GetTarget()) && slices.Contains(a.GetAliases(), short) {
				list = append(list, fmt.Sprintf("the copy shares network %s with service %s, so the name %s may lead either stack to the "+
					"service of the other: give the copy a network of its own", model.NameOf(s.Network(a.GetTarget())), model.NameOf(service), short))
			}
		}
	}
	return list
}
