package volumes

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

// This file derives from specs which volumes a task uses, and whether it waits for them.

// mount is a task's use of one volume.
type mount struct {
	// name is that of the record.
	name, source string
	readOnly     bool
	// copies is the value of volumespec.CopiesLabel, or "".
	copies string
}

const (
	// pinPrefix begins the name of a record that only pins a slot to its node.
	pinPrefix = "@"
	// anyNode stands for the node's properties in the name of a record.
	anyNode = "{node}"
)

func isPin(name string) bool { return strings.HasPrefix(name, pinPrefix) }

func pinName(slot Slot) string { return pinPrefix + strings.ToLower(SlotName(slot)) }

// perNode reports whether the volume has another name on each node, so that no task can follow it.
func (m mount) perNode() bool { return strings.Contains(m.name, anyNode) }

// perSlot reports whether the other replicas of the service use other volumes.
func (m mount) perSlot() bool { return isPin(m.name) || strings.Contains(m.source, ".Task.Slot") }

// shared reports whether all tasks must use one copy of the volume.
func (m mount) shared() bool { return m.copies == volumespec.CopiesShared }

// replicasSeparate reports whether the replicas of a service, which may be nil, may have their own copies of a volume.
// Those that write do, because two databases must never meet on one directory. Those that only read do if going to its
// home would make them meet on another one.
func replicasSeparate(spec *api.ServiceSpec, m mount) bool {
	switch {
	case m.perSlot() || m.shared():
		return false
	case !m.readOnly || m.copies == volumespec.CopiesSeparate:
		return true
	default:
		return slices.ContainsFunc(spec.GetTask().GetContainer().GetMounts(), replicasWouldMeet)
	}
}

// replicasWouldMeet reports whether the replicas on one node would all write to a mount, without a label that allows it.
func replicasWouldMeet(m *api.Mount) bool {
	isCommon := !(mount{source: m.GetSource()}).perSlot() && !strings.HasSuffix(m.GetSource(), ".sock")
	return isCommon && volumespec.PersistsWrites(m) && volumespec.CopiesOf(m) != volumespec.CopiesShared
}

// mountsOf returns the volumes of a task.
func mountsOf(t *api.Task) []mount {
	var list []mount
	binds := len(volumespec.HostDirs(t.GetServiceAnnotations().GetLabels())) > 0
	for _, m := range t.GetSpec().GetContainer().GetMounts() {
		binds = binds || m.GetType() == api.Mount_BIND && volumespec.PersistsWrites(m)
		if !volumespec.IsNodeVolume(m) {
			continue
		}
		name := recordName(t, m.GetSource())
		if i := slices.IndexFunc(list, func(o mount) bool { return o.name == name }); i >= 0 {
			list[i].readOnly = list[i].readOnly && m.GetReadonly()
			list[i].copies = cmp.Or(list[i].copies, volumespec.CopiesOf(m))
		} else if name != "" && !isPin(name) {
			list = append(list, mount{name, m.GetSource(), m.GetReadonly(), volumespec.CopiesOf(m)})
		}
	}
	if volumespec.Stays(t.GetServiceAnnotations()) && (binds || !volumespec.HasLocalVolume(t.GetSpec())) {
		list = append(list, mount{name: pinName(slotOfTask(t))})
	}
	return list
}

// MayMount reports whether the source of one of a task's mounts is among some names, or is a template.
func MayMount(spec *api.TaskSpec, names ...string) bool {
	return slices.ContainsFunc(spec.GetContainer().GetMounts(), func(m *api.Mount) bool {
		return slices.Contains(names, m.GetSource()) || strings.Contains(m.GetSource(), "{{")
	})
}

// labeledMounts is mountsOf with the labels that the task's service has now. They describe a volume, not a revision, so
// the tasks of all revisions agree on them.
func labeledMounts(spec *api.ServiceSpec, t *api.Task) []mount {
	list, now := mountsOf(t), mountsOf(standIn(&api.Service{Id: t.GetServiceId(), Spec: spec}, t.GetSlot()))
	for i := range list {
		list[i].copies = first(now, func(m mount) bool { return m.name == list[i].name }).copies
	}
	if keepsDirectory(spec) && hostdirs.Writes(t.GetSpec()) && !slices.ContainsFunc(list, func(m mount) bool { return isPin(m.name) }) {
		list = append(list, mount{name: pinName(slotOfTask(t))})
	}
	return list
}

// recordName returns the name of the record for a mount's source.
func recordName(t *api.Task, source string) string {
	node := lifecycle.TemplateNode{ID: anyNode, Hostname: anyNode}
	node.Platform.OS, node.Platform.Architecture = anyNode, anyNode
	return expand(t, source, node)
}

// expand returns the name of a mount's volume on a node, or "" if its template is invalid.
func expand(t *api.Task, source string, node lifecycle.TemplateNode) string {
	if !strings.Contains(source, "{{") {
		return source
	}
	spec, err := lifecycle.Expand(&api.Task{
		ServiceId: t.GetServiceId(), ServiceAnnotations: t.GetServiceAnnotations(), Slot: t.GetSlot(),
		Spec: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Mounts: []*api.Mount{{Source: source}}}}},
	}, node)
	if err != nil {
		return ""
	}
	return spec.GetMounts()[0].GetSource()
}

// Shared returns the names by which the tasks of different services recognize a volume that they have in common.
func Shared(t *api.Task) (names []string) {
	for _, m := range mountsOf(t) {
		if !isPin(m.name) && !m.perNode() {
			names = append(names, m.name)
		}
	}
	return names
}

// Follows reports whether a task of another service finds the data of a slot by mounting the same volumes.
func Follows(service *api.Service, slot uint64) bool {
	t := standIn(service, slot)
	return len(Shared(t)) == len(mountsOf(t))
}

// Mounted returns the local volumes that a task mounts on a node, writable or not, without IDs.
func Mounted(t *api.Task, node lifecycle.TemplateNode) (list []*skepv1.LocalVolume) {
	for _, m := range mountsOf(t) {
		if !isPin(m.name) {
			list = append(list, &skepv1.LocalVolume{Source: m.source, Name: expand(t, m.source, node)})
		}
	}
	return list
}

// TemplateNode returns what templates see of a node.
func TemplateNode(n *api.Node) lifecycle.TemplateNode {
	node := lifecycle.TemplateNode{ID: n.GetId(), Hostname: n.GetDescription().GetHostname()}
	node.Platform.OS, node.Platform.Architecture = n.GetDescription().GetPlatform().GetOs(), n.GetDescription().GetPlatform().GetArchitecture()
	return node
}

// standIn returns the parts of a slot's next task that decide its volumes. It has volumespec.StayLabel if its service
// keepsDirectory.
func standIn(service *api.Service, slot uint64) *api.Task {
	spec := service.GetSpec()
	a := spec.GetAnnotations()
	if keepsDirectory(spec) {
		a = &api.Annotations{Name: a.GetName(), Labels: map[string]string{volumespec.StayLabel: "true"}}
		maps.Copy(a.GetLabels(), spec.GetAnnotations().GetLabels())
	}
	return &api.Task{ServiceId: service.GetId(), ServiceAnnotations: a, Spec: spec.GetTask(), Slot: slot}
}

// lowestSlot returns the number at which the slots of a service begin.
func lowestSlot(spec *api.ServiceSpec) uint64 {
	if spec.GetReplicated() != nil {
		return 1
	}
	return 0
}

func global(spec *api.ServiceSpec) bool { return spec.GetGlobal() != nil || spec.GetGlobalJob() != nil }

// Tracked reports whether the swarm records where the data of a service's tasks is. The tasks of global services never
// change nodes, and are not consumers.
func Tracked(spec *api.ServiceSpec) bool {
	return !global(spec) && (volumespec.Stays(spec.GetAnnotations()) || volumespec.HasNodeVolume(spec.GetTask()) || keepsDirectory(spec))
}

// several reports whether a service may have several tasks at once.
func several(spec *api.ServiceSpec) bool {
	policy, _ := autoscale.Of(spec)
	job := spec.GetReplicatedJob()
	return model.Replicas(spec) > 1 || policy.Max > 1 || min(job.GetMaxConcurrent(), job.GetTotalCompletions()) > 1
}

// Protectable reports whether the swarm's default decides if a service waits for its data: no label does, and it writes
// to a local volume or a directory with one replica, or to one volume for each slot.
func Protectable(spec *api.ServiceSpec) bool {
	a := spec.GetAnnotations()
	decidedByLabels := ProtectedByLabels(spec) || volumespec.OptsOutOfStay(a)
	if decidedByLabels || global(spec) || workload.OneOffOf(a) != "" {
		return false
	}
	return writesDirectoryAlone(spec) || slices.ContainsFunc(spec.GetTask().GetContainer().GetMounts(), func(m *api.Mount) bool {
		return volumespec.IsLocalVolume(m) && !volumespec.IsImplicit(m) && (!several(spec) || mount{source: m.GetSource()}.perSlot())
	})
}

// Protects reports whether the tasks of a service wait for their data, because of its labels or the swarm's default.
func Protects(s *store.Snapshot, spec *api.ServiceSpec) bool {
	return ProtectedByLabels(spec) || Protectable(spec) && Settings(s).GetProtect()
}

// ProtectedByLabels reports whether the tasks of a service wait for their data, whatever the swarm's default is.
func ProtectedByLabels(spec *api.ServiceSpec) bool {
	a := spec.GetAnnotations()
	implied := volumespec.GuardsData(a) || volumespec.HasSharedVolume(spec.GetTask())
	return volumespec.Stays(a) || implied && !volumespec.OptsOutOfStay(a)
}
