package ops

import (
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// insertDefaults modifies spec to show the values that apply to new tasks, including the swarm's
// defaults for containers.
func insertDefaults(spec *api.ServiceSpec, swarm containeropt.Defaults) {
	if c := spec.GetTask().GetContainer(); c != nil {
		swarm.For(spec.GetAnnotations(), spec.GetTask()).Apply(c)
		if c.StopGracePeriod == nil {
			c.StopGracePeriod = durationpb.New(model.DefaultStopGrace)
		}
		if c.DnsConfig == nil {
			c.DnsConfig = new(api.ContainerSpec_DNSConfig)
		}
	}
	if task := spec.GetTask(); task != nil {
		insertTaskDefaults(task)
	}
	spec.Update = updateDefaults(spec.GetUpdate())
	spec.Rollback = updateDefaults(spec.GetRollback())
}

func insertTaskDefaults(task *api.TaskSpec) {
	if task.Resources == nil {
		task.Resources = new(api.ResourceRequirements)
	}
	if task.Resources.Limits == nil {
		task.Resources.Limits = new(api.Resources)
	}
	if task.Resources.Reservations == nil {
		task.Resources.Reservations = new(api.Resources)
	}
	if task.Restart == nil {
		task.Restart = &api.RestartPolicy{Condition: model.DefaultRestartCondition}
	}
	if task.Restart.Delay == nil {
		task.Restart.Delay = durationpb.New(model.DefaultRestartDelay)
	}
	if task.Placement == nil {
		task.Placement = new(api.Placement)
	}
}

func updateDefaults(u *api.UpdateConfig) *api.UpdateConfig {
	if u == nil {
		return model.DefaultUpdate()
	}
	if u.Monitor == nil {
		u.Monitor = durationpb.New(model.DefaultUpdateMonitor)
	}
	return u
}
