package volumes

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/copies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file protects the data of a service that a compose file renames. To the swarm that is a new service, which mounts
// the volumes of another.

// CommonMount returns the source of a mount that two tasks both write to at the same path, or "".
func CommonMount(a, b *api.TaskSpec) string {
	for _, m := range a.GetContainer().GetMounts() {
		source := m.GetSource()
		if !model.PersistsWrites(m) || strings.Contains(source, ".Service.") || strings.HasSuffix(source, ".sock") {
			continue
		}
		if slices.ContainsFunc(b.GetContainer().GetMounts(), func(o *api.Mount) bool {
			return model.PersistsWrites(o) && o.GetSource() == source && o.GetTarget() == m.GetTarget()
		}) {
			return source
		}
	}
	return ""
}

// Duplicated returns the mount on which a new service would run the same program as an existing one, or "". Their tags,
// commands, environments and constraints may differ.
func Duplicated(existing, spec *api.ServiceSpec) string {
	a, b := existing.GetTask().GetContainer(), spec.GetTask().GetContainer()
	if model.IsJob(existing) || model.IsJob(spec) || existing.GetReplicated() != nil && model.Replicas(existing) == 0 ||
		copies.WithoutTag(a.GetImage()) != copies.WithoutTag(b.GetImage()) {
		return ""
	}
	for _, m := range a.GetMounts() {
		if model.PersistsWrites(m) && slices.ContainsFunc(b.GetMounts(), func(o *api.Mount) bool {
			return o.GetTarget() == m.GetTarget() && (o.GetSource() != m.GetSource() || strings.Contains(o.GetSource(), ".Service."))
		}) {
			return "" // each has data of its own, and they share something else, such as a directory for dumps
		}
	}
	return CommonMount(existing.GetTask(), spec.GetTask())
}

// Protected reports whether a service's labels say that its data must not be put at risk.
func Protected(spec *api.ServiceSpec) bool {
	return model.Stays(spec.GetAnnotations()) || model.Fenced(spec.GetAnnotations())
}

// CheckNew refuses a new service that differs from a Protected one in nothing that could keep their writes apart.
func CheckNew(s *store.Snapshot, spec *api.ServiceSpec) error {
	if !Protected(spec) {
		return nil
	}
	for existing := range s.Services() {
		if old := existing.GetSpec(); Protected(old) && Duplicated(old, spec) != "" && proto.Equal(settings(old), settings(spec)) {
			return DuplicateError(old, spec, "give it another environment")
		}
	}
	return nil
}

// settings returns what tells a service's program how to use its data, and on which nodes.
func settings(spec *api.ServiceSpec) *api.TaskSpec {
	c := spec.GetTask().GetContainer()
	image, _, _ := strings.Cut(c.GetImage(), "@")
	return &api.TaskSpec{
		Placement: &api.Placement{Constraints: spec.GetTask().GetPlacement().GetConstraints()},
		Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{
			Image: image, Command: c.GetCommand(), Args: c.GetArgs(),
			Env: slices.Sorted(slices.Values(c.GetEnv())), Hostname: c.GetHostname(), Configs: c.GetConfigs(),
		}},
	}
}

// DuplicateError refuses a service for which Duplicated holds. toShare says how to run both nevertheless.
func DuplicateError(existing, spec *api.ServiceSpec, toShare string) error {
	return model.Errorf(model.Precondition, "service %s would run the same program as service %s on %s, which corrupts a database. "+
		"To rename the service, deploy with --prune or remove %[2]s first. If the program can share its data, %[4]s",
		spec.GetAnnotations().GetName(), existing.GetAnnotations().GetName(), Duplicated(existing, spec), toShare)
}

// Inherit places the slots of a new service with the label skep.stay where a removed service has left its volumes.
func Inherit(tx *store.Tx, random io.Reader, service *api.Service) error {
	s, spec := tx.Snapshot(), service.GetSpec()
	if !model.Stays(spec.GetAnnotations()) || !Tracked(spec) {
		return nil
	}
	constraints, _ := model.ParseConstraints(spec.GetTask().GetPlacement().GetConstraints()) // the spec is valid
	mounted := func(v *skepv1.LocalVolume) bool {
		return !strings.Contains(v.GetSource(), ".Service.") && slices.ContainsFunc(spec.GetTask().GetContainer().GetMounts(),
			func(m *api.Mount) bool { return model.IsLocalVolume(m) && m.GetSource() == v.GetSource() })
	}
	newestFirst := func(a, b *skepv1.SlotVolumes) int { return b.GetAfter().AsTime().Compare(a.GetAfter().AsTime()) }
	for _, former := range slices.SortedStableFunc(slices.Values(List(s, "")), newestFirst) {
		node := s.Whole().Node(former.GetCurrent().GetNodeId())
		if Service(s, former) != nil || node != nil && !model.MatchAll(constraints, node) ||
			!slices.ContainsFunc(former.GetCurrent().GetVolumes(), mounted) || Find(tx.Snapshot(), model.NameOf(service), former.GetSlot()) != nil {
			continue
		}
		record := &skepv1.SlotVolumes{Service: model.NameOf(service), Slot: former.GetSlot(), Current: former.GetCurrent()}
		record.Current.Volumes = slices.DeleteFunc(record.Current.Volumes, func(v *skepv1.LocalVolume) bool { return !mounted(v) })
		if node != nil { // the volumes may have been deleted with the former service; otherwise their IDs identify a host that joins again
			for _, v := range record.GetCurrent().GetVolumes() {
				v.Id = ""
			}
		}
		belongTo(record, service)
		if err := Put(tx, random, record); err != nil {
			return err
		}
	}
	return nil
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
