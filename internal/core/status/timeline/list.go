package timeline

import (
	"bytes"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
)

// The levels of events.
const (
	Info    = "info"
	Warning = "warning"
	Error   = "error"
)

// Levels returns the levels of events, the lowest first.
func Levels() []string { return []string{Info, Warning, Error} }

// Query selects events. The zero value selects all.
type Query struct {
	// Service, Stack and Node are the names of objects that an event must concern.
	Service, Stack, Node string
	// Name is the name of an object of any kind that an event must concern.
	Name string
	// Type is the type that an event must have.
	Type string
	// Level is the minimum level.
	Level string
	// Text must occur in an event's text or author. Case is ignored.
	Text string
	// Before and After are exclusive bounds of the ID.
	Before, After uint64
	// Since is the earliest time.
	Since time.Time
	// Limit is the maximum number of events.
	Limit int

	// contains is a text that only speeds up the search: all wanted events have it, but others may be returned too.
	contains string
	// asStored omits what is added to events for their readers.
	asStored bool
}

func chunks() store.Collection[*skepv1.EventChunk] {
	return store.Collection[*skepv1.EventChunk]{Kind: model.EventsKind, Description: "what happened in the swarm, shown by skep events"}
}

// List returns the events in the snapshot's scope that match a query, newest first. The caller owns them.
func List(s *store.Snapshot, q Query) []*skepv1.Event {
	q.Text = strings.ToLower(q.Text)
	var list []*skepv1.Event
	for r := range s.Whole().Below(model.EventsKind) { // newest first
		if !q.mayMatch(r.GetPayload().GetValue()) {
			continue
		}
		for _, e := range slices.Backward(chunks().Decode(r).GetEvents()) {
			if e.GetId() <= q.After {
				return list
			}
			if s.Scoped() {
				hideDetails(e)
			}
			if !q.asStored {
				nameHolders(s, e)
			}
			if q.matches(e) && visible(s, e) {
				list = append(list, e)
				if len(list) == q.Limit {
					return list
				}
			}
		}
	}
	return list
}

// mayMatch reports whether an encoded chunk contains the names in the query. It saves decoding most chunks.
func (q Query) mayMatch(encoded []byte) bool {
	return !slices.ContainsFunc([]string{q.Service, q.Stack, q.Node, q.Name, q.Type, q.contains}, func(name string) bool {
		return !bytes.Contains(encoded, []byte(name))
	})
}

func (q Query) matches(e *skepv1.Event) bool {
	is := func(want string, names ...string) bool { return want == "" || slices.Contains(names, want) }
	return is(q.Service, e.GetService()) && is(q.Stack, e.GetStack()) && is(q.Node, e.GetNode()) && is(q.Type, e.GetType()) &&
		is(q.Name, e.GetService(), e.GetStack(), e.GetNode(), e.GetVolume(), e.GetSecret(), e.GetHost()) &&
		slices.Index(Levels(), e.GetLevel()) >= slices.Index(Levels(), q.Level) &&
		(q.Before == 0 || e.GetId() < q.Before) && !e.GetTime().AsTime().Before(q.Since) &&
		(q.Text == "" || strings.Contains(strings.ToLower(e.GetText()+"\n"+e.GetWho()), q.Text))
}

// visible reports whether an event is in a snapshot's scope. Scopes hold names, so the object need not exist any more.
func visible(s *store.Snapshot, e *skepv1.Event) bool {
	switch {
	case !s.Scoped():
		return true
	case e.GetService() != "":
		return s.SeesName(e.GetService())
	case e.GetSecret() != "":
		return s.SeesName(e.GetSecret())
	case e.GetStack() != "":
		return s.Sees(&api.Resource{
			Kind: model.StackKind, Annotations: &api.Annotations{Labels: map[string]string{history.StackLabel: e.GetStack()}},
		})
	default:
		return aboutNodes(e)
	}
}

// aboutNodes reports whether an event concerns only nodes, which every user may see.
func aboutNodes(e *skepv1.Event) bool {
	return strings.HasPrefix(e.GetType(), "node-") || e.GetType() == leaderChanged || e.GetProblem() != "" && e.GetNode() != ""
}
