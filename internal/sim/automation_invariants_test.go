package sim

import (
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
)

// automationInvariants is the state of the checkers of an automated application.
type automationInvariants struct {
	// charged is up to when the load was added to the CPU times of the containers.
	charged time.Time
	// steady holds the containers of that service that have run in this round.
	steady map[string]running

	mu sync.Mutex // guards the rest, which the watchers of the managers write
	// terms are when leaders took over.
	terms []time.Time
	// shrinks have not been checked yet.
	shrinks []shrink
	// runs are the job iterations of the schedule, by the minute in which they began.
	runs map[time.Time]uint64
}

// shrink is a decrease of the replicas of the service scaled.
type shrink struct {
	at       time.Time
	to       uint64
	updating bool
}

func (a *automated) watchAutomation() {
	a.charged, a.runs = time.Now(), map[time.Time]uint64{}
	a.watch.stop()
	a.watch.others = a.observe
	a.watch.start()
	a.checks = append(a.checks, func() {
		all := a.containers()
		a.charge(all)
		a.checkApart(all)
		a.checkMinReady(all)
		a.checkCanary(all)
		a.checkShrinks()
	})
}

func (a *automated) beginRound() { a.list, a.steady = nil, map[string]running{} }

// charge spreads the load evenly over the containers of the service scaled.
func (a *automated) charge(all []running) {
	scaled := slices.DeleteFunc(slices.Clone(all), func(c running) bool { return c.serviceName != "scaled" })
	for _, c := range scaled {
		c.on.cpu.add(c.task, a.loads[len(a.loads)-1].load*scaleTarget*time.Since(a.charged).Seconds()/float64(len(scaled)))
	}
	a.charged = time.Now()
}

// checkApart checks that no node runs both primary and standby.
func (a *automated) checkApart(all []running) {
	for _, c := range all {
		if c.serviceName == "primary" && slices.ContainsFunc(all, func(o running) bool { return o.serviceName == "standby" && o.on == c.on }) {
			a.t.Fatalf("apart: primary and standby run on %s", c.on.name)
		}
	}
}

// checkMinReady checks that only outages take the service steady below its minimum.
func (a *automated) checkMinReady(all []running) {
	if a.steady == nil { // it is being deployed
		return
	}
	alive := map[string]bool{}
	for _, c := range all {
		if c.serviceName == "steady" {
			a.steady[c.container], alive[c.container] = c, true
		}
	}
	lost := 0
	for id, c := range a.steady {
		if o := a.hit(c.on); !alive[id] && o != nil && o.begun {
			lost++
		}
	}
	if len(alive)+lost < minReady {
		a.t.Fatalf("min-ready: steady has %d containers, and outages explain the loss of %d", len(alive), lost)
	}
}

// checkCanary checks that a bad release never gets beyond its canary. Each outage may leave one behind.
func (a *automated) checkCanary(all []running) {
	bad := slices.DeleteFunc(slices.Clone(all), func(c running) bool { return c.serviceName != "scaled" || len(c.args) == 0 })
	if len(bad) > 1+len(a.list) {
		a.t.Fatalf("canary: %d containers of a bad release run", len(bad))
	}
}

// observe takes a change of a service or a node from any manager. Times are those of the leader that wrote it.
func (a *automated) observe(old, now *api.Object) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if n := now.GetNode(); old.GetNode().GetStatus().GetState() == api.NodeStatus_READY && n.GetStatus().GetState() == api.NodeStatus_UNKNOWN {
		a.terms = append(a.terms, n.GetMeta().GetUpdatedAt().AsTime())
	}
	before, after := old.GetService(), now.GetService()
	if before == nil || after == nil {
		return
	}
	at := after.GetMeta().GetUpdatedAt().AsTime()
	if to := after.GetSpec().GetReplicated().GetReplicas(); to < before.GetSpec().GetReplicated().GetReplicas() {
		a.shrinks = append(a.shrinks, shrink{at, to, before.GetUpdateStatus().GetState() == api.UpdateStatus_UPDATING})
	}
	if run := after.GetJobStatus().GetJobIteration().GetIndex(); run != before.GetJobStatus().GetJobIteration().GetIndex() {
		// A late run stands for the newest instant that was due.
		due := at.Truncate(time.Minute)
		if first, started := a.runs[due]; started && first != run {
			a.watch.faults.add("once: the runs %d and %d both began for %s", first, run, due.Format(time.TimeOnly))
		}
		a.runs[due] = run
	}
}

// ranSince reports whether the schedule has started a run for an instant after t.
func (a *automated) ranSince(t time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	_, ran := a.runs[t.UTC().Add(time.Minute).Truncate(time.Minute)]
	return ran
}

// checkShrinks checks that the service scaled shrinks only outside updates, after one leader has watched it for five
// minutes, and to a count that was enough for the load of that time.
func (a *automated) checkShrinks() {
	a.mu.Lock()
	shrinks, terms := a.shrinks, slices.Clone(a.terms)
	a.shrinks = nil
	a.mu.Unlock()
	for _, s := range shrinks {
		a.note("scaled has shrunk to %d", s.to)
		from := s.at.Add(-autoscale.Hold + time.Second)
		if s.updating || slices.ContainsFunc(terms, func(t time.Time) bool { return t.After(from) && !t.After(s.at) }) {
			a.t.Fatalf("no early shrinking: scaled shrinks at %s, during an update or under a new leader", s.at.Format(time.TimeOnly))
		}
		for i, phase := range a.loads {
			until := s.at
			if i+1 < len(a.loads) && a.loads[i+1].since.Before(until) {
				until = a.loads[i+1].since
			}
			const measured = 40 * time.Second // enough to fill the window
			if min(until.Sub(from), until.Sub(phase.since)) > measured && phase.load > 1.1*float64(s.to) {
				a.t.Fatalf("no early shrinking: scaled shrinks to %d, and its load was %.1f until %s", s.to, phase.load, until.Format(time.TimeOnly))
			}
		}
	}
}
