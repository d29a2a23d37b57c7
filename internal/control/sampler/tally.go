package sampler

import (
	"math"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
)

// reading is the last answer of a node, with its query.
type reading struct {
	query  *skepv1.UsageQuery
	answer *skepv1.UsageAnswer
	// routed is the last reading in which the node's router answered: this one, an earlier one, or nil.
	routed *reading
}

// tally turns the differences between the nodes' readings into the samples of one round.
type tally struct {
	state   *store.Snapshot
	samples Round
	traffic map[string]counts // by task ID
}

func newTally(state *store.Snapshot, needs needs) *tally {
	t := &tally{state: state, samples: make(Round, len(needs)), traffic: map[string]counts{}}
	for id := range needs {
		t.samples[id] = new(autoscale.Sample)
	}
	return t
}

// add takes a node's answer, which is nil if it gave none, and returns the reading to compare the next answer with.
func (t *tally) add(nodeID string, q *skepv1.UsageQuery, answer *skepv1.UsageAnswer, last *reading) *reading {
	if answer == nil {
		return last
	}
	now := &reading{query: q, answer: answer}
	if last != nil {
		t.addCPU(nodeID, now, last)
		now.routed = last.routed
	}
	if len(answer.GetRouters()) > 0 {
		if now.routed != nil {
			t.addRouters(now, now.routed)
		}
		now.routed = now
	} else if len(q.GetRoutedServices()) == 0 {
		now.routed = nil
	}
	return now
}

// secondsSince returns the time between two readings, or zero if it is unknown because the daemon has restarted.
func (r *reading) secondsSince(last *reading) float64 {
	if seconds := r.answer.GetClock() - last.answer.GetClock(); seconds > 0 {
		return seconds
	}
	return 0
}

// rate returns the growth of a counter per second, and whether that is plausible.
func rate(before, now, seconds float64) (float64, bool) {
	r := (now - before) / seconds
	return r, r >= 0 && !math.IsInf(r, 0)
}

func (t *tally) addCPU(nodeID string, now, last *reading) {
	for id, used := range now.answer.GetCpuSeconds() {
		before, known := last.answer.GetCpuSeconds()[id]
		cpus, valid := rate(before, used, now.secondsSince(last))
		task := t.state.Task(id)
		if s := t.samples[task.GetServiceId()]; s != nil && known && valid && task.GetNodeId() == nodeID {
			if s.CPUs == nil {
				s.CPUs = map[string]float64{}
			}
			s.CPUs[id] = cpus
		}
	}
}

// addRouters adds the traffic of the services that both readings were asked about. Counters that the earlier reading
// lacks began at zero since then.
func (t *tally) addRouters(now, last *reading) {
	measured := make(map[string]bool, len(last.query.GetRoutedServices()))
	for _, id := range last.query.GetRoutedServices() {
		measured[id] = true
	}
	seconds := now.secondsSince(last)
	for _, id := range now.query.GetRoutedServices() {
		if measured[id] && seconds > 0 {
			t.samples[id].Routers++
		}
	}
	for _, router := range now.answer.GetRouters() {
		earlier := last.servicesOf(router.GetProcess())
		for _, v := range router.GetServices() {
			id := v.GetServiceId()
			s, before := t.samples[id], earlier[id]
			if s == nil || !measured[id] {
				continue
			}
			s.Used = s.Used || v.GetStarted() != before.GetStarted() || v.GetInFlight()+before.GetInFlight() > 0
			if mean, valid := rate(before.GetRequestSeconds(), v.GetRequestSeconds(), seconds); valid {
				s.Requests += mean
			}
			if len(v.GetTasks()) > 0 && slices.Contains(last.query.GetDetailedServices(), id) {
				t.addTasks(v.GetTasks(), before.GetTasks())
			}
		}
	}
}

// servicesOf returns the counters of a router process, by service ID.
func (r *reading) servicesOf(process string) map[string]*skepv1.ServiceTraffic {
	out := map[string]*skepv1.ServiceTraffic{}
	for _, router := range r.answer.GetRouters() {
		if router.GetProcess() == process {
			for _, v := range router.GetServices() {
				out[v.GetServiceId()] = v
			}
		}
	}
	return out
}

func (t *tally) addTasks(now, earlier []*skepv1.TaskTraffic) {
	last := make(map[string]*skepv1.TaskTraffic, len(earlier))
	for _, task := range earlier {
		last[task.GetTaskId()] = task
	}
	for _, task := range now {
		before, sum := last[task.GetTaskId()], t.traffic[task.GetTaskId()]
		if task.GetRequests() < before.GetRequests() || task.GetFailures() < before.GetFailures() { // it was unready in between
			before = nil
		}
		sum.requests += task.GetRequests() - before.GetRequests()
		sum.failures += task.GetFailures() - before.GetFailures()
		t.traffic[task.GetTaskId()] = sum
	}
}

// round returns the samples, given the number of routing nodes that were asked.
func (t *tally) round(routers int) Round {
	for _, s := range t.samples {
		s.Silent = routers - s.Routers
	}
	return t.samples
}
