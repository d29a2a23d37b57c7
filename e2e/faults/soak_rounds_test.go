package faults

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

const (
	// soakMoveAfter is the shortest outage after which a task may leave its volume: a minute, minus the age of the node's
	// last heartbeat.
	soakMoveAfter = 55 * time.Second
	// soakShortOutage is the longest outage whose node has to keep its containers. It leaves the node time to reconnect
	// before the leases of its fenced tasks expire.
	soakShortOutage = 25 * time.Second
)

// soakRound is a change of the services, and the faults that happen at the same time, each to another node.
type soakRound struct {
	change soakChange
	faults []soakFault
	// targets names for each fault a service whose node it should hit.
	targets []string
}

// soakOpening is what every run begins with, so that a run of a few minutes covers the worst combinations.
func soakOpening() []soakRound {
	changes, faults := map[string]soakChange{}, map[string]soakFault{}
	for _, c := range soakChanges() {
		changes[c.name] = c
	}
	for _, f := range soakFaults() {
		faults[f.name] = f
	}
	round := func(change, first, firstTarget, second, secondTarget string) soakRound {
		return soakRound{changes[change], []soakFault{faults[first], faults[second]}, []string{firstTarget, secondTarget}}
	}
	return []soakRound{
		round("release of the shop", soakPowerLost, soakDatabase, soakDaemonAway, "catalog"),
		round("broken release repeated", soakCut, "catalog", soakDaemonAway, "basket"),
		round("release", soakReboot, "basket", soakCut, "ledger"),
		round("release without an image", soakLongCut, "basket", soakCrash, "oneshot"),
		round("removed and created again", soakCut, "ledger", soakReboot, "invoices"),
	}
}

// run plays the opening and then rounds chosen by the seed, until the duration has passed. Each fault in turn is the
// first of a round and overlaps with another one. Every third round has a single fault that must not lose requests.
func (s *soak) run(length time.Duration) {
	faults, rounds := soakFaults(), soakOpening()
	if only := os.Getenv("SKEP_SOAK_FAULTS"); only != "" {
		pattern := regexp.MustCompile(only)
		faults, rounds = slices.DeleteFunc(faults, func(f soakFault) bool { return !pattern.MatchString(f.name) }), nil
	}
	if len(faults) == 0 {
		s.t.Fatal("SKEP_SOAK_FAULTS matches no fault")
	}
	gentle := slices.DeleteFunc(slices.Clone(faults), func(f soakFault) bool { return f.force })
	nextChange, nextFirst, nextGentle := soakDeck(s, soakChanges()), soakDeck(s, faults), soakDeck(s, gentle)
	for n, begin := 0, time.Now(); time.Since(begin) < length && !s.t.Failed(); n++ {
		if n < len(rounds) {
			s.play(rounds[n])
			continue
		}
		round := soakRound{change: nextChange()}
		if n%3 == 2 && len(gentle) > 0 {
			round.faults = []soakFault{nextGentle()}
		} else {
			round.faults = []soakFault{nextFirst()}
			// A second long outage would only make the round longer.
			if second := faults[s.r.IntN(len(faults))]; second.name != soakLongCut {
				round.faults = append(round.faults, second)
			}
		}
		for range round.faults {
			round.targets = append(round.targets, soakServices[s.r.IntN(len(soakServices))].name)
		}
		if n%2 == 0 {
			round.targets[0] = soakDatabase
		}
		s.play(round)
	}
	s.clients.During("nothing", false)
}

// soakDeck returns a function that deals all cards in a seeded random order, reshuffling as needed.
func soakDeck[T any](s *soak, cards []T) func() T {
	var order []int
	return func() T {
		if len(order) == 0 {
			order = s.r.Perm(len(cards))
		}
		card := cards[order[0]]
		order = order[1:]
		return card
	}
}

// soakHit is a fault on a node.
type soakHit struct {
	soakFault

	node string
	ends time.Time
}

// play runs one round, and leaves the swarm healed.
func (s *soak) play(round soakRound) {
	begin := time.Now()
	s.bad, s.badIsPaused = "", false
	s.survivors = s.observer.live("")
	s.t.Logf("%s --- %s", time.Now().Format(harness.TimeFormat), round.change.name)
	round.change.do(s)
	s.release("invoices") // runs the job again
	s.check()

	hits := s.aim(round)
	label, lossy := soakLabel(hits)
	s.lossy[label] = lossy
	s.clients.During(label, lossy)
	for i := range hits {
		if i > 0 {
			s.hold(s.between(0, 2))
		}
		s.begin(&hits[i])
	}
	slices.SortFunc(hits, func(a, b soakHit) int { return a.ends.Compare(b.ends) })
	for _, hit := range hits {
		s.hold(time.Until(hit.ends))
		s.end(hit)
	}
	ended := time.Now()
	s.repair()
	s.took[label] = append(s.took[label], time.Since(ended))
	s.hold(time.Second) // late failures still count for this round
	s.checkShop(begin)
	s.check()
}

// aim chooses a node for each fault, and a manager that none of them hits. The managers keep their quorum.
func (s *soak) aim(round soakRound) []soakHit {
	var hits []soakHit
	managers := s.ByRole("manager")
	spared := slices.Clone(managers)
	for i, f := range round.faults {
		nodes := slices.Concat(managers, s.ByRole("worker"))
		if f.nodes != nil {
			nodes = f.nodes(s)
		}
		nodes = slices.DeleteFunc(nodes, func(node string) bool {
			taken := slices.ContainsFunc(hits, func(h soakHit) bool { return h.node == node })
			return taken || len(spared) < len(managers) && slices.Contains(managers, node)
		})
		if len(nodes) == 0 {
			continue
		}
		s.r.Shuffle(len(nodes), func(a, b int) { nodes[a], nodes[b] = nodes[b], nodes[a] })
		runs := s.observer.live(round.targets[i])
		target := slices.IndexFunc(nodes, func(node string) bool {
			return round.targets[i] == soakDatabase && node == shopDBNode ||
				slices.ContainsFunc(runs, func(r soakRun) bool { return r.Node == node && r.Version != "broken" })
		})
		node := nodes[max(0, target)]
		hits = append(hits, soakHit{soakFault: f, node: node})
		spared = slices.DeleteFunc(spared, func(m string) bool { return m == node })
	}
	s.via = spared[s.r.IntN(len(spared))]
	s.shop.client.use(s.Node(s.t, s.via))
	return hits
}

// soakLabel returns the report row of a round, and whether the round may lose requests. A node without a working
// daemon does not learn that the other fault has stopped tasks, and keeps sending them requests.
func soakLabel(hits []soakHit) (label string, lossy bool) {
	switch {
	case len(hits) == 0:
		return "no fault", false
	case len(hits) == 1:
		return hits[0].name, hits[0].force
	case slices.ContainsFunc(hits, func(h soakHit) bool { return h.force || h.stale }):
		return "two faults, with force or a daemon away", true
	default:
		return "two other faults", false
	}
}

func (s *soak) begin(hit *soakHit) {
	s.t.Logf("%s %s: %s", time.Now().Format(harness.TimeFormat), hit.node, hit.name)
	s.faults[hit.name]++
	if hit.stop != nil {
		s.hitSince[hit.node] = time.Now()
	}
	s.observer.allowMoves(hit.node, time.Now().Add(soakMoveAfter))
	if hit.stops {
		s.forgetNode(hit.node)
	}
	hit.start(s, hit.node)
	if hit.offline {
		s.offline[hit.node] = time.Now()
	}
	hit.ends = time.Now().Add(s.between(hit.least, hit.most))
	s.check()
}

func (s *soak) end(hit soakHit) {
	if hit.stop == nil {
		return
	}
	hit.stop(s, hit.node)
	s.t.Logf("%s %s: end of %q", time.Now().Format(harness.TimeFormat), hit.node, hit.name)
	delete(s.offline, hit.node)
	s.check()
	delete(s.hitSince, hit.node)
}

// nodesWith returns the nodes that run a task of a service.
func (s *soak) nodesWith(service string) []string {
	out := s.Docker(s.t, s.via, "service", "ps", "--filter", "desired-state=running", "--format", "{{.Node}}", service)
	return slices.Compact(slices.Sorted(strings.FieldsSeq(out)))
}
