package autoscale

import (
	"cmp"
	"iter"
	"math"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

const (
	// window is the time over which the load is averaged before a service shrinks.
	window = 30 * time.Second
	// stepEvery is the least time between two steps up.
	stepEvery = 15 * time.Second
	// Hold is how long a wish keeps a service from shrinking below it.
	Hold = 5 * time.Minute
	// warmUp is how long the CPU use of a new task counts as missing.
	warmUp = 30 * time.Second
	// tolerance is the deviation from the target that changes nothing.
	tolerance = 0.1
	// minStep is the number of replicas that a service may gain at once, if that is more than it has.
	minStep = 4
	// maxGap is the time without a decision after which a Memory is out of date.
	maxGap = 4 * Every
	// blindAfter is how long a measure may have no figures before that is a problem.
	blindAfter = 30 * time.Second
)

// View is what a decision about one service depends on.
type View struct {
	// Service must have a policy.
	Service *api.Service
	Tasks   iter.Seq[*api.Task]
	// Sample is the newest one, which no earlier decision has seen.
	Sample Sample
	// Memory is that of the previous Plan.
	Memory Memory
}

// Plan is a decision about one service.
type Plan struct {
	// Replicas is the number to write. The limits and rules of the swarm may allow fewer.
	Replicas uint64
	// Wanted is the number that the load asks for, within the bounds.
	Wanted uint64
	Memory Memory

	// The rest is for Notes.
	policy  Policy
	present uint64
	load    point
	tasks   census
	silent  int
	// capped is set if the load asks for more than the maximum.
	capped bool
	// obstacle is why Replicas is not Wanted, unless that is a wait.
	obstacle string
}

// census counts the tasks of a service.
type census struct {
	ready, pending int
	// measured counts the ready tasks that have a CPU figure, and warm those of them whose figure is used.
	measured, warm int
}

// Decide returns the number of replicas that a service should have at time now. It must be called once for each sample.
func Decide(v View, now time.Time) Plan {
	policy, _ := Of(v.Service.GetSpec())
	n := v.Service.GetSpec().GetReplicated().GetReplicas()
	p := Plan{Replicas: n, Memory: v.Memory.resumed(n, now), policy: policy, present: n, silent: v.Sample.Silent}
	p.measure(v, now)
	wanted := p.wish(v.Sample)
	p.Wanted, p.capped = policy.clamp(wanted), wanted > policy.Max
	p.Memory = p.Memory.wishing(p.Wanted, now)
	switch {
	case policy.clamp(n) != n:
		p.Replicas = policy.clamp(n)
	case p.Wanted > n:
		p.grow(now)
	case p.Wanted == n:
	case rollout.InProgress(v.Service):
		p.obstacle = "it does not shrink during an update"
	default:
		p.Replicas = min(n, p.Memory.wishes[0].replicas)
	}
	p.Memory.replicas = min(n, p.Replicas)
	return p
}

// Asleep reports whether a service is scaled to zero, so that a request must wake it.
func Asleep(v *api.Service) bool {
	p, _ := Of(v.GetSpec())
	return p.OnDemand() && model.Replicas(v.GetSpec()) == 0
}

// measure adds the sample to the memory.
func (p *Plan) measure(v View, now time.Time) {
	sample := point{requests: v.Sample.Requests, incomplete: v.Sample.Routers == 0 || v.Sample.Silent > 0}
	ready := map[string]time.Time{}
	for t := range v.Tasks {
		switch id := t.GetId(); {
		case t.GetDesiredState() > api.TaskState_RUNNING:
		case t.GetStatus().GetState() == api.TaskState_PENDING:
			p.tasks.pending++
		case workload.Ready(t):
			p.tasks.ready++
			ready[id] = cmp.Or(p.Memory.ready[id], now)
			cpus, measured := v.Sample.CPUs[id]
			if measured {
				p.tasks.measured++
			}
			if measured && now.Sub(ready[id]) >= warmUp {
				p.tasks.warm++
				sample.cpus += cpus
			}
		}
	}
	missing := max(int(p.present), p.tasks.ready) - p.tasks.warm
	sample.cpusAssumed = sample.cpus + float64(missing)*p.policy.CPUs
	p.Memory = p.Memory.sampled(sample)
	p.Memory.ready, p.load = ready, p.Memory.mean()
	if p.blindToCPU() || p.policy.NeedsRouter() && v.Sample.Routers == 0 {
		p.Memory.blind = cmp.Or(p.Memory.blind, now)
	} else {
		p.Memory.blind = time.Time{}
	}
}

func (p *Plan) blindToCPU() bool {
	return p.policy.NeedsCPU() && p.tasks.ready > 0 && p.tasks.measured == 0
}

// wish returns the number of replicas that the load asks for, regardless of the bounds. Missing figures count as zero
// for growing and as the target for shrinking, so they never cause a change.
//
// A service grows when two samples in a row ask for it, and by the newer one: an average would still contain the load
// before a rise, and so give too small a step.
func (p *Plan) wish(s Sample) uint64 {
	if p.present == 0 && s.Used {
		return 1
	}
	measured := func(load point) uint64 {
		return max(p.needed(load.cpus, p.policy.CPUs), p.needed(load.requests, p.policy.Requests))
	}
	newest, before := p.Memory.points[0], p.Memory.points[1]
	sustained := min(measured(newest), measured(before))
	if p.present > 0 && sustained > p.present {
		p.load = newest
		return measured(newest)
	}
	if p.policy.NeedsRouter() && p.load.incomplete {
		return p.present
	}
	// Bursts that made the service grow must also keep it from shrinking.
	down := min(p.present, max(sustained, measured(p.load), p.needed(p.load.cpusAssumed, p.policy.CPUs)))
	if down > 1 || s.Used {
		return max(down, 1)
	}
	return 0 // the lower bound applies unless the service is on demand
}

// needed returns the number of replicas for a total load, given the target for each; zero if there is no target.
func (p *Plan) needed(total, target float64) uint64 {
	if target == 0 {
		return 0
	}
	const rounding = 1e-9 // 1.1/0.1 must not need twelve
	exact := total / target
	if math.Abs(exact-float64(p.present)) <= tolerance*float64(p.present)+rounding {
		return p.present
	}
	return uint64(min(math.Ceil(exact-rounding), maxBound+1))
}

func (p *Plan) grow(now time.Time) {
	switch {
	case p.present == 0:
		p.Replicas = 1
	case p.tasks.pending > 0:
		p.obstacle = "it does not grow while tasks wait for a node"
	case p.tasks.ready == 0:
		p.obstacle = "it does not grow while no task is ready"
	case now.Sub(p.Memory.grown) >= stepEvery-Every/2: // samples are not evenly spaced
		p.Replicas, p.Memory.grown = min(p.Wanted, p.present+max(p.present, minStep)), now
	}
}
