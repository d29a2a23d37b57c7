package sim

import (
	"context"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// invariants is the state of an application's checkers. They inspect containers and volumes, not the swarm's records.
// Every world also checks that no fenced task runs twice.
type invariants struct {
	// homes records which volume the services db and cache last served from.
	homes map[string]home
	// left is the machine with a copy that the cache has abandoned and that status must report.
	left *machine
	// started has the containers of these services that have been seen.
	started map[string]bool
	// served is when each server last had a container that clients could reach.
	served map[string]time.Time
	// asked is when status was last queried, and reported has all the problems that it has listed.
	asked    time.Time
	reported []string
	// noQuorum is when the managers last had no quorum.
	noQuorum time.Time
}

type home struct {
	on *machine
	id string
}

func (a *application) watchInvariants() {
	a.homes, a.started, a.served = map[string]home{}, map[string]bool{}, map[string]time.Time{}
	a.checks = append(a.checks, func() {
		all := a.containers()
		a.checkOneWriter(all)
		a.checkVolumes(all)
		a.noteServed(all)
	})
	a.always()
}

// checkOneWriter checks that no node runs two tasks of a slot that has a writable mount.
func (a *application) checkOneWriter(all []running) {
	for i, c := range all {
		if slices.Contains([]string{"db", "cache", "files"}, c.serviceName) &&
			slices.ContainsFunc(all[:i], func(o running) bool { return o.serviceName == c.serviceName && o.on == c.on }) {
			a.t.Fatalf("one writer: two tasks of %s run on %s", c.serviceName, c.on.name)
		}
	}
}

// checkVolumes checks that the database only runs on its own volume. The cache starts on another one only after an
// outage of a minute, and does not return once it has served from that.
func (a *application) checkVolumes(all []running) {
	for _, c := range all {
		if c.serviceName != "db" && c.serviceName != "cache" {
			continue
		}
		id, err := c.on.engine.VolumeID(context.Background(), c.serviceName)
		a.check(err)
		now, before := home{c.on, id}, a.homes[c.serviceName]
		switch {
		case before.on == nil:
			a.homes[c.serviceName] = now
		case now == before:
		case c.serviceName == "db":
			a.t.Fatalf("no empty volume: db runs on %s, and its data is on %s", c.on.name, before.on.name)
		case a.started[c.container] && c.on == a.left: // the old task, until its node is back
		case !a.started[c.container] && !a.longOutage(before.on):
			a.t.Fatalf("no empty volume: cache starts on %s, and its data is on %s", c.on.name, before.on.name)
		case a.serves(c, 7*time.Second):
			a.note("the cache has moved from %s to %s", before.on.name, c.on.name)
			a.homes[c.serviceName], a.left = now, before.on
		}
		a.started[c.container] = true
	}
}

// longOutage reports whether a machine was down for a minute in this round.
func (a *application) longOutage(m *machine) bool {
	o := a.hit(m)
	return o != nil && o.lasts >= time.Minute
}

// serves reports whether a container has run for a time, and is healthy and reachable.
func (a *application) serves(c running, since time.Duration) bool {
	info, err := c.on.engine.Inspect(context.Background(), c.container)
	if err != nil || info.State.Health == nil || info.State.Health.Status != "healthy" {
		return false
	}
	started, err := time.Parse(time.RFC3339Nano, info.State.StartedAt)
	a.check(err)
	return time.Since(started) >= since && (!a.away(c.on) || a.hit(c.on).kind != cableCut)
}

// checkCopies checks that status reports both copies of a volume until they are dismissed.
func (a *application) checkCopies() {
	if now := a.homes["cache"].on; a.left != nil {
		if slices.ContainsFunc(a.of("cache"), func(c running) bool { return c.on != now }) {
			a.t.Fatalf("no empty volume: cache has served on %s, and still runs elsewhere", now.name)
		}
		a.wantNamed("cache.1 has two copies", "on node "+now.name, "on node "+a.left.name)
	}
	a.left = nil
	a.check(a.volume("dismiss", "cache"))
}

// wantNamed checks that one problem in status contains all the words.
func (a *application) wantNamed(words ...string) {
	a.t.Helper()
	if err := a.names(words...)(); err != nil {
		a.t.Fatalf("true status: %v", err)
	}
}

// checkSurvivors checks that a fault and a release stop no container unnecessarily. before has the containers that ran
// before the round, in which one service had a release.
func (a *application) checkSurvivors(before []running, released string, kind release) {
	now, spent := a.containers(), 0
	for _, c := range before {
		o := a.hit(c.on)
		broken := c.serviceName == released && kind != none && kind != good
		replaced := slices.ContainsFunc(now, func(n running) bool { return n.serviceName == c.serviceName && n.slot == c.slot && a.serves(n, 0) })
		switch {
		case slices.ContainsFunc(now, func(n running) bool { return n.container == c.container }):
		case c.serviceName == released && kind == good:
		case o != nil && (o.kind == powerCut || o.kind == rebooted):
		case c.serviceName == fencedName && (o != nil && o.lasts > 10*time.Second || a.lostQuorum()): // its lease may have expired
		case a.longOutage(c.on) && (!broken || replaced) && c.serviceName != "db" && c.serviceName != "agent": // a replacement runs
		case broken && kind == unhealthy && released != "edge" && spent == 0: // stop-first cannot know beforehand
			spent++
		case broken:
			a.t.Fatalf("no harmful release: %s.%s on %s was stopped for a release that cannot work (%s)", c.serviceName, c.slot, c.on.name, kind)
		default:
			a.t.Fatalf("no collateral damage: %s.%s on %s was stopped", c.serviceName, c.slot, c.on.name)
		}
	}
}

// lostQuorum reports whether several managers had an outage in this round.
func (a *application) lostQuorum() bool {
	return len(slices.DeleteFunc(slices.Clone(a.machines[:3]), func(m *machine) bool { return a.hit(m) == nil })) > 1
}

// checkJob checks that a stopped task does not count as complete.
func (a *application) checkJob() {
	tasks, err := a.tasks(a.ids["job"])
	a.check(err)
	for _, t := range tasks {
		if t.Status.State != swarm.TaskStateComplete {
			continue
		}
		info, err := a.machine(t.NodeID).engine.Inspect(context.Background(), t.Status.ContainerStatus.ContainerID)
		a.check(err)
		started, _ := time.Parse(time.RFC3339Nano, info.State.StartedAt)
		if ended, _ := time.Parse(time.RFC3339Nano, info.State.FinishedAt); ended.Sub(started) < jobTime {
			a.t.Fatalf("no collateral damage: the job counts as complete after %v of its work", ended.Sub(started))
		}
	}
}

func (a *application) noteServed(all []running) {
	for _, c := range all {
		if servers[c.serviceName] > 0 && a.serves(c, 0) {
			a.served[c.serviceName] = time.Now()
		}
	}
}

// checkStatus checks that status reports a problem when a service has served no client for 15 s. Time without a quorum
// does not count: a new leader cannot tell a lost node from one that is still reconnecting.
func (a *application) checkStatus() {
	if !a.quorum() {
		a.noQuorum = time.Now()
	}
	if time.Since(a.asked) < time.Second || time.Since(a.noQuorum) < 15*time.Second {
		return
	}
	a.asked = time.Now()
	manager := a.machines[slices.IndexFunc(a.machines, func(m *machine) bool { return !a.away(m) })]
	for name, at := range a.served {
		if time.Since(at) < 15*time.Second {
			continue
		}
		var overview struct{ Problems []string }
		if manager.call("GET", "/skep/v1/overview", nil, &overview) == nil && len(overview.Problems) == 0 {
			a.t.Fatalf("true status: %s has served no client since %s, and status reports no problem", name, at.Format(time.TimeOnly))
		}
		a.reported = append(a.reported, overview.Problems...)
		return
	}
}
