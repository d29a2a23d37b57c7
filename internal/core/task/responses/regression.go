package responses

import (
	"cmp"
	"maps"
	"math"
	"math/bits"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
)

// Regression returns a route that worked on the old tasks of a service and mostly fails on the new ones, or nil. Its
// counts are those of the new tasks, for the paths that were judged.
//
// Each path has one vote, however often it is requested, so that no client decides by repeating a request. If again is
// set, the route has failed before, and its responses count for as long as they do in Failing.
func Regression(before, after []*skepv1.RouteResponses, again bool) *skepv1.FailingRoute {
	return regression(before, after, again, enough)
}

// IsSuspect reports whether a route looks like a regression, but has had too few requests for that verdict.
func IsSuspect(before, after []*skepv1.RouteResponses) bool {
	return regression(before, after, false, suspicious) != nil
}

func regression(before, after []*skepv1.RouteResponses, again bool, minEvidence uint32) *skepv1.FailingRoute {
	old, maxAge := newBaseline(before), float64(together)
	if again {
		maxAge = recent
	}
	for _, route := range byRoute(after) {
		var paths, responses tally
		var evidence uint32
		for _, p := range old.compare(route, maxAge) {
			paths, responses = paths.plus(p.urls.vote()), responses.plus(p.responses)
			if p.urls.fails() {
				evidence += p.evidence
			}
		}
		if paths.fails() && evidence >= minEvidence {
			return &skepv1.FailingRoute{
				ServiceId: route[0].GetServiceId(), Route: route[0].GetRoute(), Responses: responses.all, Failures: responses.failed,
			}
		}
	}
	return nil
}

// baseline says what worked on the old tasks, by the hashes of URLs and paths.
type baseline struct {
	urls  map[uint64]bool
	paths map[uint64]tally // of their URLs
	// routes has a tally of the paths of each address.
	routes map[string]tally
}

func newBaseline(list []*skepv1.RouteResponses) baseline {
	// Only the version that has served a path last counts for it: an earlier one may have been rolled back because it failed.
	type served struct {
		version uint64
		age     float64
		route   string
	}
	last := map[uint64]served{}
	for _, r := range list {
		for _, u := range r.GetUrls() {
			if s, known := last[u.GetPath()]; !known || u.GetOutcomes().GetAge() < s.age {
				last[u.GetPath()] = served{r.GetSpecVersion(), u.GetOutcomes().GetAge(), r.GetRoute()}
			}
		}
	}
	latest, worked := map[uint64]*skepv1.URLResponses{}, map[uint64]bool{}
	for _, r := range list {
		for _, u := range r.GetUrls() {
			known := latest[u.GetUrl()]
			if last[u.GetPath()].version == r.GetSpecVersion() && (known == nil || u.GetOutcomes().GetAge() < known.GetOutcomes().GetAge()) {
				latest[u.GetUrl()] = u
			}
			worked[u.GetUrl()] = worked[u.GetUrl()] || u.GetWorked()
		}
	}
	lastFailed := func(u *skepv1.URLResponses) bool { return u.GetOutcomes().GetFailures()&1 != 0 }
	// A URL that has stopped working shows an outage, so the successes before it prove nothing.
	outage := math.Inf(1)
	for url, u := range latest {
		if worked[url] && lastFailed(u) {
			outage = min(outage, u.GetOutcomes().GetAge())
		}
	}
	b := baseline{map[uint64]bool{}, map[uint64]tally{}, map[string]tally{}}
	for url, u := range latest {
		vote := tallyOf(u.GetOutcomes()).vote()
		if lastFailed(u) || u.GetOutcomes().GetAge() > outage {
			vote.failed = 1
		}
		b.urls[url], b.paths[u.GetPath()] = !vote.fails(), b.paths[u.GetPath()].plus(vote)
	}
	for path, urls := range b.paths {
		route := last[path].route
		b.routes[route] = b.routes[route].plus(urls.vote())
	}
	return b
}

// judgesNewPaths reports whether the paths that the old tasks have not had count against a route: it worked, and now
// most of all its responses fail, and none of the compared paths works.
func (b baseline) judgesNewPaths(route []*skepv1.RouteResponses, compared map[uint64]comparison) bool {
	for _, c := range compared {
		if !c.urls.fails() {
			return false
		}
	}
	var all tally
	for _, r := range route {
		all = all.plus(sinceRecovery(r.GetOutcomes()))
	}
	return b.routes[route[0].GetRoute()].works() && all.fails()
}

// sinceRecovery counts the responses of a URL. If the last few have succeeded, it omits the failures before them.
func sinceRecovery(o *skepv1.Outcomes) tally {
	if successes := min(o.GetCount(), uint32(bits.TrailingZeros32(o.GetFailures()))); successes >= recovery {
		return tally{all: successes}
	}
	return tallyOf(o)
}

// recovered returns the paths whose last few URLs have succeeded.
func recovered(route []*skepv1.RouteResponses) map[uint64]bool {
	var all []*skepv1.URLResponses
	for _, r := range route {
		all = append(all, r.GetUrls()...)
	}
	slices.SortFunc(all, func(a, b *skepv1.URLResponses) int {
		return cmp.Compare(a.GetOutcomes().GetAge(), b.GetOutcomes().GetAge())
	})
	newest, paths := map[uint64]tally{}, map[uint64]bool{}
	for _, u := range all {
		if t := newest[u.GetPath()]; t.all < recovery {
			t = t.plus(tally{1, u.GetOutcomes().GetFailures() & 1})
			newest[u.GetPath()], paths[u.GetPath()] = t, t == tally{all: recovery}
		}
	}
	return paths
}

// comparison is how a path does on the new tasks.
type comparison struct {
	urls, responses tally
	// evidence is the number of failures that count towards enough.
	evidence uint32
}

// compare returns the comparisons for a route, by path. A path is judged by the URLs that worked. Only if the new tasks
// have had none of them, it is judged by those with other queries, of which each counts once. So does a new path, on a
// site whose requests rarely repeat one.
func (b baseline) compare(route []*skepv1.RouteResponses, maxAge float64) map[uint64]comparison {
	type key struct{ path, url uint64 }
	urls := map[key]tally{}
	for _, r := range route {
		for _, u := range r.GetUrls() {
			if k := (key{u.GetPath(), u.GetUrl()}); u.GetOutcomes().GetAge() <= maxAge {
				urls[k] = urls[k].plus(sinceRecovery(u.GetOutcomes()))
			}
		}
	}
	same, other, fresh := map[uint64]comparison{}, map[uint64]comparison{}, map[uint64]comparison{}
	add := func(c comparison, t tally, evidence uint32) comparison {
		return comparison{c.urls.plus(t.vote()), c.responses.plus(t), c.evidence + evidence}
	}
	well := recovered(route)
	for k, t := range urls {
		switch worked, known := b.urls[k.url]; {
		case worked:
			same[k.path] = add(same[k.path], t, t.failed)
		case well[k.path] && t.fails():
		case !known && b.paths[k.path].works():
			other[k.path] = add(other[k.path], t, t.vote().failed)
		case b.paths[k.path].all == 0:
			c := add(fresh[k.path], t, t.vote().failed)
			c.evidence = min(c.evidence, 1) // whatever its queries
			fresh[k.path] = c
		}
	}
	maps.Copy(other, same)
	if b.judgesNewPaths(route, other) {
		maps.Copy(other, fresh)
	}
	return other
}
