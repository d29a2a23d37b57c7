package volumes

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file keeps a second writer off a service's data, as when a compose file renames the service.

// CommonMount returns the source of a mount that two tasks both write to at the same path, or "".
func CommonMount(a, b *api.TaskSpec) string {
	return first(a.GetContainer().GetMounts(), func(m *api.Mount) bool { return counterpart(m, b) != nil }).GetSource()
}

// counterpart returns the mount with which a task writes to the source of another task's mount at the same path, or nil.
func counterpart(m *api.Mount, task *api.TaskSpec) *api.Mount {
	source := m.GetSource()
	if !volumespec.PersistsWrites(m) || strings.Contains(source, ".Service.") || strings.HasSuffix(source, ".sock") {
		return nil
	}
	return first(task.GetContainer().GetMounts(), func(o *api.Mount) bool {
		return volumespec.PersistsWrites(o) && samePath(o.GetSource(), source) && samePath(o.GetTarget(), m.GetTarget())
	})
}

func samePath(a, b string) bool { return path.Clean(a) == path.Clean(b) }

func isStopped(spec *api.ServiceSpec) bool {
	return spec.GetReplicated() != nil && model.Replicas(spec) == 0
}

// ProtectedMount returns the source of the data of a protected service that another one would write to at the same path,
// or "". Their programs may differ.
func ProtectedMount(s *store.Snapshot, existing, spec *api.ServiceSpec) string {
	isProtected := Protects(s, existing) || Exclusive(existing)
	if !isProtected || model.IsJob(existing) || model.IsJob(spec) || isStopped(existing) {
		return ""
	}
	return first(existing.GetTask().GetContainer().GetMounts(), func(m *api.Mount) bool {
		isVolume := m.GetType() == api.Mount_VOLUME || volumespec.IsClusterMount(m)
		isData := isVolume || hostdirs.IsWritten(m)
		other := counterpart(m, spec.GetTask())
		return isData && other != nil && samePath(other.GetVolumeOptions().GetSubpath(), m.GetVolumeOptions().GetSubpath())
	}).GetSource()
}

// AddedData returns the mounts with which a spec begins to write to a volume or a directory, unless a user has labeled
// that as shared. old is nil for a new service.
func AddedData(old, spec *api.ServiceSpec) []*api.Mount {
	return slices.DeleteFunc(slices.Clone(spec.GetTask().GetContainer().GetMounts()), func(m *api.Mount) bool {
		isVolume := m.GetType() == api.Mount_VOLUME && volumespec.PersistsWrites(m) && !strings.Contains(m.GetSource(), ".Service.")
		isData := isVolume || hostdirs.IsWritten(m)
		return !isData || volumespec.WrittenCopies(m) == volumespec.CopiesShared || writerOfSame(m, old.GetTask()) != nil
	})
}

// writerOfSame returns the mount with which a task writes to the same files as another mount, or nil.
func writerOfSame(m *api.Mount, task *api.TaskSpec) *api.Mount {
	return first(task.GetContainer().GetMounts(), func(o *api.Mount) bool {
		return volumespec.PersistsWrites(o) && samePath(o.GetSource(), m.GetSource()) &&
			samePath(o.GetVolumeOptions().GetSubpath(), m.GetVolumeOptions().GetSubpath())
	})
}

// SecondWriter returns the one of a spec's mounts that has the data of an existing service, if both look like the same
// program: they have the same image repository, or the same name in their stacks. Otherwise it returns nil.
func SecondWriter(s *store.Snapshot, existing, spec *api.ServiceSpec, mounts []*api.Mount) *api.Mount {
	m := first(mounts, func(m *api.Mount) bool { return writerOfSame(m, existing.GetTask()) != nil })
	if m == nil || isStopped(existing) || workload.OneOffOf(existing.GetAnnotations()) != "" {
		return nil
	}
	if isOnNode := m.GetType() == api.Mount_BIND || volumespec.IsNodeVolume(m); isOnNode && areKeptApart(s.Whole(), existing, spec) {
		return nil
	}
	repository := func(spec *api.ServiceSpec) string {
		return imagecopies.WithoutTag(spec.GetTask().GetContainer().GetImage())
	}
	if repository(existing) == repository(spec) || nameInStack(existing) == nameInStack(spec) {
		return m
	}
	return nil
}

// areKeptApart reports whether each of two services has nodes, and their constraints leave none for both.
func areKeptApart(s *store.Snapshot, a, b *api.ServiceSpec) bool {
	return nodesFor(s, a, b) == 0 && nodesFor(s, a) > 0 && nodesFor(s, b) > 0
}

func nameInStack(spec *api.ServiceSpec) string {
	return strings.TrimPrefix(spec.GetAnnotations().GetName(), stackname.FromLabel(spec.GetAnnotations())+"_")
}

// Duplicated returns the mount on which a new service would run the same program as an existing one, or "". Their tags,
// commands, environments and constraints may differ.
func Duplicated(existing, spec *api.ServiceSpec) string {
	a, b := existing.GetTask().GetContainer(), spec.GetTask().GetContainer()
	hasJob := model.IsJob(existing) || model.IsJob(spec)
	if hasJob || isStopped(existing) || imagecopies.WithoutTag(a.GetImage()) != imagecopies.WithoutTag(b.GetImage()) {
		return ""
	}
	for _, m := range a.GetMounts() {
		if volumespec.PersistsWrites(m) && !volumespec.IsImplicit(m) && slices.ContainsFunc(b.GetMounts(), func(o *api.Mount) bool {
			hasOwnSource := !samePath(o.GetSource(), m.GetSource()) || strings.Contains(o.GetSource(), ".Service.")
			return samePath(o.GetTarget(), m.GetTarget()) && hasOwnSource
		}) {
			return "" // each has data of its own, and they share something else, such as a directory for dumps
		}
	}
	return CommonMount(existing.GetTask(), spec.GetTask())
}

// Exclusive reports whether a service's labels say that no other may run on its data.
func Exclusive(spec *api.ServiceSpec) bool {
	return volumespec.Stays(spec.GetAnnotations()) || volumespec.Fenced(spec.GetAnnotations())
}

// CheckNew refuses a new service that differs from an Exclusive one in nothing that could keep their writes apart.
func CheckNew(s *store.Snapshot, spec *api.ServiceSpec) error {
	if !Exclusive(spec) {
		return nil
	}
	for existing := range s.Services() {
		if old := existing.GetSpec(); Exclusive(old) && isTwin(old, spec) {
			return model.Errorf(model.Precondition, "service %s would run the same program as service %s on %s, which corrupts a database. "+
				"To rename the service, deploy with --prune or remove %[2]s first. If the program can share its data, give it another environment",
				spec.GetAnnotations().GetName(), model.NameOf(existing), Duplicated(old, spec))
		}
	}
	return nil
}

// duplicates returns a finding if two services that differ only in their names write to one copy, and no label
// allows that.
func (rs *recordSet) duplicates(r *record) []Finding {
	writers := slices.DeleteFunc(rs.active(r), func(u *consumer) bool {
		return !rs.isActiveWriter(u) || rs.shares(u) || !rs.hasTask(u)
	})
	for i, u := range writers {
		spec := Service(rs.s, u).GetSpec()
		twin := first(writers[:i], func(o *consumer) bool {
			meet := o.GetNodeId() == u.GetNodeId() && !sameService(o, u)
			dismissed := o.GetAccepted() && u.GetAccepted()
			return meet && !dismissed && isTwin(Service(rs.s, o).GetSpec(), spec)
		})
		if twin != nil {
			f := finding(Duplicate, r, u, nil)
			f.Other = SlotOf(twin)
			return []Finding{f}
		}
	}
	return nil
}

// isTwin reports whether two services run the same program with the same settings on the same mount.
func isTwin(a, b *api.ServiceSpec) bool {
	return Duplicated(a, b) != "" && proto.Equal(programSettings(a), programSettings(b))
}

// programSettings returns what tells a service's program how to use its data, and on which nodes.
func programSettings(spec *api.ServiceSpec) *api.TaskSpec {
	c := spec.GetTask().GetContainer()
	image, _, _ := strings.Cut(c.GetImage(), "@")
	hostname := c.GetHostname()
	if hostname == model.StableHostname(spec.GetAnnotations().GetName()) { // the default, which changes with the name
		hostname = ""
	}
	return &api.TaskSpec{
		Placement: &api.Placement{Constraints: spec.GetTask().GetPlacement().GetConstraints()},
		Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{
			Image: image, Command: c.GetCommand(), Args: c.GetArgs(),
			Env: slices.Sorted(slices.Values(c.GetEnv())), Hostname: hostname, Configs: c.GetConfigs(),
		}},
	}
}

// formerWriter returns why a task must wait for that of a removed service with another name, or "".
func formerWriter(s *store.Snapshot, t *api.Task) string {
	for old := range s.TasksByNode(t.GetNodeId()) {
		name := old.GetServiceAnnotations().GetName()
		if s.Service(old.GetServiceId()) != nil || !model.HoldsResources(old) || name == t.GetServiceAnnotations().GetName() {
			continue
		}
		if source := CommonMount(old.GetSpec(), t.GetSpec()); source != "" {
			return fmt.Sprintf("waiting for task %s of a removed service to stop, as it still writes to %s", old.GetId(), source)
		}
	}
	return ""
}

// Excludes reports whether the constraints of a spec keep its tasks from a node that exists.
func Excludes(s *store.Snapshot, spec *api.ServiceSpec, nodeID string) bool {
	return !open(s).query(spec, standIn(&api.Service{Spec: spec}, 1)).eligible(&nodeCopy{NodeId: nodeID})
}
