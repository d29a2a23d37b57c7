// Package responses judges the routes of a service by their recent responses: whether one mostly fails, and whether a
// rollout is the cause.
//
// The functions read what the routers have recorded, which control/sampler collects, and keep no state.
package responses

import (
	"maps"
	"math/bits"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
)

const (
	// Every is how often the responses of a service are read and judged while it is updated.
	Every = time.Second
	// Patience is for how long after the monitor period a rollout waits for more responses of a suspect route.
	Patience = time.Minute
	// enough is the number of responses from which a route is judged, and suspicious that from which it is suspect.
	enough, suspicious = 10, 2
	// recovery is the number of successes in a row after which earlier failures no longer count.
	recovery = 3
	// recent is for how many seconds responses count without a further one, and together by how many seconds those of one
	// router may be older than another's.
	recent, together = 300, 60
	// handover is for how many seconds the failures of replaced tasks count while their successors have had no request.
	handover = 5
)

// tally counts things of which some have failed.
type tally struct{ all, failed uint32 }

func tallyOf(o *skepv1.Outcomes) tally {
	return tally{o.GetCount(), uint32(bits.OnesCount32(o.GetFailures()))}
}

func (t tally) plus(o tally) tally { return tally{t.all + o.all, t.failed + o.failed} }

func (t tally) fails() bool { return 2*t.failed > t.all }

func (t tally) works() bool { return 2*t.failed < t.all }

// vote returns a tally of one thing, which has failed if most of t has.
func (t tally) vote() tally {
	if t.fails() {
		return tally{1, 1}
	}
	return tally{1, 0}
}

// Failing returns the routes of one service that mostly fail, by address. serves reports whether tasks of a spec version
// still get requests.
func Failing(list []*skepv1.RouteResponses, serves func(specVersion uint64) bool) (failing []*skepv1.FailingRoute) {
	list = slices.DeleteFunc(slices.Clone(list), func(r *skepv1.RouteResponses) bool { return r.GetOutcomes().GetAge() > recent })
	for _, route := range byRoute(list) {
		route = relevant(route, serves)
		newest, sum := float64(recent), tally{}
		for _, r := range route {
			newest = min(newest, r.GetOutcomes().GetAge())
		}
		for _, r := range route {
			if r.GetOutcomes().GetAge() <= newest+together {
				sum = sum.plus(tallyOf(r.GetOutcomes()))
			}
		}
		if sum.all >= enough && sum.fails() {
			failing = append(failing, &skepv1.FailingRoute{
				ServiceId: route[0].GetServiceId(), Route: route[0].GetRoute(), Responses: sum.all, Failures: sum.failed,
			})
		}
	}
	return failing
}

// relevant drops the responses of tasks that have been replaced, unless the outage may continue: their successors have
// only failed, or have not had the time to respond.
func relevant(route []*skepv1.RouteResponses, serves func(specVersion uint64) bool) []*skepv1.RouteResponses {
	var serving tally
	for _, r := range route {
		if serves(r.GetSpecVersion()) {
			serving = serving.plus(tallyOf(r.GetOutcomes()))
		}
	}
	return slices.DeleteFunc(route, func(r *skepv1.RouteResponses) bool {
		continues := serving.all < enough && serving.failed == serving.all && (serving.all > 0 || r.GetOutcomes().GetAge() <= handover)
		return !serves(r.GetSpecVersion()) && (!continues || !tallyOf(r.GetOutcomes()).fails())
	})
}

// byRoute groups responses by route, in the order of the addresses.
func byRoute(list []*skepv1.RouteResponses) (groups [][]*skepv1.RouteResponses) {
	routes := map[string][]*skepv1.RouteResponses{}
	for _, r := range list {
		routes[r.GetRoute()] = append(routes[r.GetRoute()], r)
	}
	for _, address := range slices.Sorted(maps.Keys(routes)) {
		groups = append(groups, routes[address])
	}
	return groups
}
