package timeline

import (
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

const (
	// MaxEvents bounds the number of stored events.
	MaxEvents = 2000
	// MaxOfType bounds the events of one type and service, so that a service that is released often has a constant size.
	MaxOfType = 250
	// MaxBytes bounds their size, which also keeps a write within the size of a raft entry.
	MaxBytes = 512 << 10
	// RepeatWindow is how soon an event must occur again to count as a repeat.
	RepeatWindow = 10 * time.Minute
	// chunkSize is the number of consecutive IDs that share a record. A write touches few records, and they are small.
	chunkSize = 16
)

// key returns the key of the chunk with a number. Newer chunks sort first.
func key(number uint64) string { return fmt.Sprintf("%016x", math.MaxUint64-number) }

// newest returns the chunk with the newest event, or nil.
func newest(s *store.Snapshot) *skepv1.EventChunk {
	for r := range s.Whole().Below(model.EventsKind) {
		return chunks().Decode(r)
	}
	return nil
}

// Unstored returns the entries that the timeline does not cover yet. It modifies entries.
func Unstored(s *store.Snapshot, entries []Entry) []Entry {
	covered := newest(s).GetIndex()
	if covered == 0 { // a restarted manager replays changes that are older than the timeline
		level, _ := s.OnlyOf(model.LevelKind)
		covered = level.GetMeta().GetVersion().GetIndex()
	}
	if covered > s.Index() { // the state comes from a swarm with another log
		return entries
	}
	return slices.DeleteFunc(entries, func(e Entry) bool { return e.Index <= covered })
}

// Append stores the entries that the timeline does not cover yet, and evicts what exceeds its bounds. They must be all
// entries up to the raft index through, and are not modified. IDs of records are taken from random.
func Append(tx *store.Tx, random io.Reader, entries []Entry, through uint64, leaderID string) error {
	s := tx.Snapshot()
	var fresh []*skepv1.Event
	for _, e := range Unstored(s, slices.Clone(entries)) {
		fresh = append(fresh, model.Clone(e.Event))
	}
	if len(fresh) == 0 {
		return nil
	}
	if covered := newest(s).GetIndex(); covered <= s.Index() {
		through = max(through, covered)
	}
	events := List(s, Query{asStored: true})
	slices.Reverse(events)
	before := byChunk(events)
	events = evict(s, trim(coalesce(events, groupTasks(groupNodes(fresh)))))
	after := byChunk(events)
	for _, number := range slices.Sorted(maps.Keys(before)) {
		if r := chunks().Resource(s, key(number)); r != nil && after[number] == nil {
			if err := tx.Remove(model.Resources, r.GetId()); err != nil {
				return err
			}
		}
	}
	for _, number := range slices.Sorted(maps.Keys(after)) {
		if slices.Equal(before[number], after[number]) { // stored events are never modified
			continue
		}
		chunk := &skepv1.EventChunk{Events: after[number], Index: through, LeaderId: leaderID}
		if err := chunks().Put(tx, random, key(number), chunk); err != nil {
			return err
		}
	}
	return nil
}

func byChunk(events []*skepv1.Event) map[uint64][]*skepv1.Event {
	m := map[uint64][]*skepv1.Event{}
	for _, e := range events {
		m[e.GetId()/chunkSize] = append(m[e.GetId()/chunkSize], e)
	}
	return m
}

// identity is what the repeats of an event have in common.
type identity struct {
	code, service, text, who string
	// release counts the changes of the service: what happens before and after one is not the same incident.
	release int
}

func identityOf(e *skepv1.Event) identity {
	text := e.GetText()
	if e.GetType() == taskFailed {
		text = strings.Replace(text, " failed"+onNode(e)+":", " failed:", 1)
	}
	if e.GetProblem() != "" { // each one marks a point in time
		text += e.GetProblem() + e.GetTime().AsTime().String()
	}
	return identity{code: e.GetType(), service: e.GetService(), text: text, who: e.GetWho()}
}

// coalesce numbers fresh events and appends them to stored ones. A repeat replaces the earlier event.
func coalesce(stored, fresh []*skepv1.Event) []*skepv1.Event {
	events, last := stored, map[identity]int{}
	newest := map[string]identity{} // by service
	next := func(e *skepv1.Event) identity {
		same, before := identityOf(e), newest[e.GetService()]
		same.release = before.release
		if same != before && (same.code == "service-updated" || same.code == "update-rolled-back") {
			same.release++
		}
		newest[e.GetService()] = same
		return same
	}
	var id uint64
	for i, e := range events {
		last[next(e)], id = i, e.GetId()
	}
	for _, e := range fresh {
		same := next(e)
		if i, ok := last[same]; ok && e.GetTime().AsTime().Sub(events[i].GetTime().AsTime()).Abs() <= RepeatWindow {
			e.Count += events[i].GetCount()
			if events[i].GetNode() != e.GetNode() {
				e.Text, e.Node = same.text, ""
			}
			events[i] = nil
		}
		last[same], events = len(events), append(events, e)
	}
	events = slices.DeleteFunc(events, func(e *skepv1.Event) bool { return e == nil })
	for _, e := range events {
		if e.GetId() == 0 {
			id++
			e.Id = id
		}
	}
	return events
}

// Concerns reports whether a change is a write of the timeline.
func Concerns(c model.Event) bool { return chunks().Concerns(c) }

// Note stores events that follow from no change of the state, and so leaves the timeline's position in the raft log as it
// is. IDs of records are taken from random.
func Note(tx *store.Tx, random io.Reader, events []*skepv1.Event) error {
	entries := make([]Entry, len(events))
	for i, e := range events {
		entries[i] = Entry{Event: e, Index: math.MaxUint64}
	}
	return Append(tx, random, entries, 0, newest(tx.Snapshot()).GetLeaderId())
}
