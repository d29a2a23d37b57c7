package composegen

import (
	"strconv"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// deployment returns the value of a service's deploy key.
func deployment(spec swarm.ServiceSpec) (m mapping) {
	switch mode := spec.Mode; {
	case mode.Replicated != nil:
		m.set("replicas", mode.Replicated.Replicas)
	case mode.ReplicatedJob != nil:
		m.set("mode", "replicated-job")
		m.set("replicas", mode.ReplicatedJob.TotalCompletions)
	case mode.Global != nil:
		m.set("mode", "global")
	case mode.GlobalJob != nil:
		m.set("mode", "global-job")
	}
	m.set("labels", sorted(spec.Labels, stackname.Label, compose.LabelImage))
	if e := spec.EndpointSpec; e != nil && e.Mode != swarm.ResolutionModeVIP {
		m.set("endpoint_mode", e.Mode)
	}
	m.set("resources", resources(spec.TaskTemplate.Resources))
	m.set("placement", placement(spec.TaskTemplate.Placement))
	if r := spec.TaskTemplate.RestartPolicy; r != nil {
		var policy mapping
		policy.set("condition", r.Condition)
		policy.set("delay", r.Delay)
		if r.MaxAttempts != nil {
			policy.set("max_attempts", *r.MaxAttempts)
		}
		policy.set("window", r.Window)
		m.set("restart_policy", policy)
	}
	m.set("update_config", update(spec.UpdateConfig))
	m.set("rollback_config", update(spec.RollbackConfig))
	return m
}

func update(u *swarm.UpdateConfig) (m mapping) {
	if u == nil {
		return nil
	}
	m.put("parallelism", u.Parallelism)
	m.set("delay", u.Delay)
	m.set("order", u.Order)
	m.set("failure_action", u.FailureAction)
	m.set("monitor", u.Monitor)
	m.set("max_failure_ratio", u.MaxFailureRatio)
	return m
}

func placement(p *swarm.Placement) (m mapping) {
	if p == nil {
		return nil
	}
	var preferences []mapping
	for _, one := range p.Preferences {
		if one.Spread != nil {
			preferences = append(preferences, mapping{{"spread", one.Spread.SpreadDescriptor}})
		}
	}
	m.set("constraints", p.Constraints)
	m.set("preferences", preferences)
	m.set("max_replicas_per_node", p.MaxReplicas)
	return m
}

func resources(r *swarm.ResourceRequirements) (m mapping) {
	if r == nil {
		return nil
	}
	if l := r.Limits; l != nil {
		limits := amounts(l.NanoCPUs, l.MemoryBytes)
		limits.set("pids", l.Pids)
		m.set("limits", limits)
	}
	if wanted := r.Reservations; wanted != nil {
		var generic []mapping
		for _, g := range wanted.GenericResources {
			if d := g.DiscreteResourceSpec; d != nil {
				generic = append(generic, mapping{{"discrete_resource_spec", mapping{{"kind", d.Kind}, {"value", d.Value}}}})
			}
		}
		reservations := amounts(wanted.NanoCPUs, wanted.MemoryBytes)
		reservations.set("generic_resources", generic)
		m.set("reservations", reservations)
	}
	return m
}

func amounts(nanoCPUs, memoryBytes int64) (m mapping) {
	if nanoCPUs != 0 {
		m.set("cpus", strconv.FormatFloat(float64(nanoCPUs)/1e9, 'f', -1, 64))
	}
	m.set("memory", size(memoryBytes))
	return m
}

// swap returns the service's keys for swap. In a file, the limit includes the memory.
func swap(r *swarm.ResourceRequirements) (m mapping) {
	if r == nil {
		return nil
	}
	switch {
	case r.SwapBytes == nil:
	case *r.SwapBytes < 0:
		m.set("memswap_limit", *r.SwapBytes)
	case r.Limits != nil && r.Limits.MemoryBytes > 0:
		m.set("memswap_limit", size(*r.SwapBytes+r.Limits.MemoryBytes))
	}
	if r.MemorySwappiness != nil && *r.MemorySwappiness > 0 {
		m.set("mem_swappiness", r.MemorySwappiness)
	}
	return m
}
