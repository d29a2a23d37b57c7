package teams

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/constraint"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// NodesOf returns the constraints that its team puts on the nodes of the service with a name.
func NodesOf(s *store.Snapshot, service string) []string {
	if len(s.Policy().GetTeams()) == 0 {
		return nil
	}
	return Of(s).NodeTeam(service).GetNodes()
}

// Constraints returns all constraints on the nodes of a service: its own and its team's.
func Constraints(s *store.Snapshot, spec *api.ServiceSpec) ([]constraint.Constraint, error) {
	own := spec.GetTask().GetPlacement().GetConstraints()
	return constraint.ParseConstraints(slices.Concat(own, NodesOf(s, spec.GetAnnotations().GetName())))
}

// Defaults returns the default security options d with those added that its team has for the service with a name.
func (o Owners) Defaults(d containeropt.Defaults, service string) containeropt.Defaults {
	for _, entry := range o.known.Policy.GetDefaults() {
		if entry.GetTeam() == "" || entry.GetWarn() || !o.Restricts(entry.GetTeam(), "", service) {
			continue
		}
		more, _ := containeropt.ReadHardening(entry.GetValues()) // validated when stored
		with := containeropt.Defaults{}
		maps.Copy(with, d)
		with[""] = with[""].With(more)
		return with
	}
	return d
}

// FillLimits gives a service its team's task limits where it sets none, but never less than it reserves. It leaves an
// unchanged task template alone, so that scaling a service restarts no task. old is nil for a new service.
func (o Owners) FillLimits(old, spec *api.ServiceSpec) {
	limits, task := o.Team(spec.GetAnnotations().GetName()).GetTaskLimits(), spec.GetTask()
	if limits == nil || task.GetContainer() == nil || old != nil && sameTemplate(old.GetTask(), task) {
		return
	}
	if task.GetContainer().GetPidsLimit() <= 0 && limits.GetPids() > 0 {
		task.GetContainer().PidsLimit = limits.GetPids()
	}
	has, reserved := task.GetResources().GetLimits(), task.GetResources().GetReservations()
	cpus, memory := has.GetNanoCpus(), has.GetMemoryBytes()
	options, err := containeropt.ReadOptions(spec.GetAnnotations().GetLabels())
	hasOwnQuota := err == nil && (options.CPUQuota > 0 || options.CPUPeriod > 0)
	if cpus == 0 && limits.GetNanoCpus() > 0 && !hasOwnQuota {
		cpus = max(limits.GetNanoCpus(), reserved.GetNanoCpus())
	}
	if memory == 0 && limits.GetMemoryBytes() > 0 {
		memory = max(limits.GetMemoryBytes(), reserved.GetMemoryBytes())
	}
	if cpus == has.GetNanoCpus() && memory == has.GetMemoryBytes() {
		return
	}
	if task.GetResources() == nil {
		task.Resources = new(api.ResourceRequirements)
	}
	task.Resources.Limits = &api.Resources{NanoCpus: cpus, MemoryBytes: memory, Generic: has.GetGeneric()}
}

// sameTemplate reports whether two task templates differ at most in registry credentials, which clients send with each
// write.
func sameTemplate(a, b *api.TaskSpec) bool {
	a, b = model.Clone(specdiff.NormalTask(a)), model.Clone(specdiff.NormalTask(b))
	for _, t := range []*api.TaskSpec{a, b} {
		if c := t.GetContainer(); c != nil {
			c.PullOptions = nil
		}
	}
	return proto.Equal(a, b)
}
