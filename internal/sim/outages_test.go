package sim

import (
	"slices"
	"time"
)

// The kinds of outages.
const (
	cableCut     = "cable cut"
	daemonKilled = "daemon killed"
	daemonPaused = "daemon stopped"
	powerCut     = "power cut"
	rebooted     = "reboot"
)

// outage takes a machine down for a time.
type outage struct {
	m            *machine
	kind         string
	begin, lasts time.Duration
	begun, ended bool
}

// outages are those of the current round, each on another machine.
type outages struct{ list []*outage }

// hit returns the outage of a machine in this round, nil if it has none.
func (o *outages) hit(m *machine) *outage {
	if i := slices.IndexFunc(o.list, func(x *outage) bool { return x.m == m }); i >= 0 {
		return o.list[i]
	}
	return nil
}

// away reports whether a machine's outage is under way.
func (o *outages) away(m *machine) bool {
	x := o.hit(m)
	return x != nil && x.begun && !x.ended
}

// quorum reports whether a majority of the managers, the first three machines, is up.
func (a *application) quorum() bool {
	return len(slices.DeleteFunc(slices.Clone(a.machines[:3]), a.away)) >= 2
}

// playOutages plays outages that hit the nodes that hold data more often than others.
func (a *application) playOutages() {
	a.playOutagesOn(append(slices.Clone(a.machines), a.homes["db"].on, a.homes["cache"].on))
}

// playOutagesOn plays one to three outages that begin within seconds of each other.
func (a *application) playOutagesOn(candidates []*machine) {
	a.list = nil
	for range 1 + a.dice.IntN(3) {
		if m := candidates[a.dice.IntN(len(candidates))]; a.hit(m) == nil {
			a.list = append(a.list, &outage{
				m: m, kind: []string{cableCut, cableCut, daemonKilled, daemonPaused, powerCut, rebooted}[a.dice.IntN(6)],
				begin: time.Duration(a.dice.IntN(8000)) * time.Millisecond,
				lasts: time.Duration([]int{3, 10, 10, 30, 70, 100}[a.dice.IntN(6)]) * time.Second,
			})
		}
	}
	a.playList()
}

// playList plays the outages of the round, and checks status meanwhile.
func (a *application) playList() {
	for start := time.Now(); slices.ContainsFunc(a.list, func(o *outage) bool { return !o.ended }); a.sleep(100 * time.Millisecond) {
		for _, o := range a.list {
			switch now := time.Since(start); {
			case !o.begun && now >= o.begin:
				a.note("%s: %s for %v", o.m.name, o.kind, o.lasts)
				o.begun = true
				a.beginOutage(o)
			case !o.ended && now >= o.begin+o.lasts:
				a.note("%s is back", o.m.name)
				o.ended = true
				a.endOutage(o)
			}
		}
		a.checkStatus()
	}
}

func (a *application) beginOutage(o *outage) {
	switch o.kind {
	case cableCut:
		o.m.isolate()
	case daemonKilled:
		o.m.kill()
	case daemonPaused:
		o.m.halt()
	case powerCut:
		o.m.powerOff()
	case rebooted:
		o.m.shutDown()
	}
}

func (a *application) endOutage(o *outage) {
	if o.kind != cableCut {
		o.m.start()
		return
	}
	a.net.Heal()
	for _, other := range a.list {
		if other.kind == cableCut && a.away(other.m) {
			other.m.isolate()
		}
	}
}
