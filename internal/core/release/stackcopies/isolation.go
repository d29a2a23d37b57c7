package stackcopies

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file says what keeps a copy apart from its source.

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

// LeadsToData reports whether a task that can write to a path of a node may change the data of another stack. Besides
// the paths of data, that holds for the volumes of Docker, and for the directories in which servers have their sockets.
func LeadsToData(p string) bool {
	isBelow := func(dir string) bool { return strings.HasPrefix(path.Clean(p), dir+"/") }
	hasSockets := (isBelow("/run") || isBelow("/var/run")) && !strings.HasSuffix(p, ".sock")
	return hostpath.MayHoldData(p) || hasSockets || isBelow("/var/lib/docker/volumes")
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
	case m.GetType() == api.Mount_BIND && !m.GetReadonly() && LeadsToData(name):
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

// SharedNetworks describes the networks in which the services of a copy would reach one of its source by the name that
// it has in the compose file. The specs refer to networks by name.
func SharedNetworks(s *store.Snapshot, c *skepv1.StackCopy, specs []*api.ServiceSpec) (list []string) {
	var ids []string
	for _, spec := range specs {
		for _, a := range model.NetworksOf(spec) {
			ids = append(ids, s.IDByName(model.Networks, a.GetTarget()))
		}
	}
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
