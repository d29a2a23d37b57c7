package timeline

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/store"
)

// trim removes the oldest events of each service and type beyond MaxOfType. The events are ordered oldest first.
func trim(events []*skepv1.Event) []*skepv1.Event {
	key := func(e *skepv1.Event) [2]string { return [2]string{e.GetService(), e.GetType()} }
	left := map[[2]string]int{}
	for _, e := range events {
		left[key(e)]++
	}
	return slices.DeleteFunc(events, func(e *skepv1.Event) bool {
		left[key(e)]--
		return e.GetService() != "" && left[key(e)] >= MaxOfType
	})
}

// evict returns the events, oldest first, that fit the bounds. Each owner may keep the same number of bytes, and within
// that each type of event, so a noisy one displaces only its own history. The newest event always stays.
func evict(s *store.Snapshot, events []*skepv1.Event) []*skepv1.Event {
	type ranked struct {
		event *skepv1.Event
		size  int
		depth int // the bytes in its group that are kept in preference to it
	}
	list, total := make([]ranked, len(events)), 0
	for i, e := range events {
		list[len(events)-1-i] = ranked{event: e, size: proto.Size(e)}
		total += list[len(events)-1-i].size
	}
	if len(events) <= MaxEvents && total <= MaxBytes {
		return events
	}
	owners := teams.Of(s)
	rank := func(group func(*skepv1.Event) string) {
		depths := map[string]int{}
		for i := range list {
			name := group(list[i].event)
			list[i].depth = depths[name]
			depths[name] += list[i].size
		}
		slices.SortFunc(list, func(a, b ranked) int {
			return cmp.Or(cmp.Compare(a.depth, b.depth), cmp.Compare(b.event.GetId(), a.event.GetId()))
		})
	}
	rank(func(e *skepv1.Event) string { return ownerOf(owners, e) + "/" + e.GetType() })
	rank(func(e *skepv1.Event) string { return ownerOf(owners, e) })
	var kept []*skepv1.Event
	total = 0
	for _, r := range list[:min(len(list), MaxEvents)] {
		total += r.size
		if total > MaxBytes {
			break
		}
		kept = append(kept, r.event)
	}
	slices.SortFunc(kept, func(a, b *skepv1.Event) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return kept
}

// ownerOf returns the team or stack that an event counts against. Services without either share one owner, so that many
// short-lived names cannot displace the others; the events of nodes have their own.
func ownerOf(owners teams.Owners, e *skepv1.Event) string {
	if aboutNodes(e) {
		return "nodes"
	}
	return "of " + cmp.Or(owners.Tenant(cmp.Or(e.GetService(), e.GetSecret(), e.GetStack()+"_*")), strings.ToLower(e.GetStack()))
}
