package ui

import (
	"fmt"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/status/timeline"
)

// recentCount is the number of events beside an object.
const recentCount = 8

// event is an entry of a short timeline.
type event struct {
	State State
	Level string
	At    span
	Text  cell
}

func eventState(e *skepv1.Event) State {
	if e.GetType() == "problem-ended" { // it has the level of its beginning
		return OK
	}
	switch e.GetLevel() {
	case "error":
		return Down
	case "warning":
		return Warning
	default:
		return Idle
	}
}

// eventText formats an event, with links to the objects that still exist.
func (v *view) eventText(e *skepv1.Event) cell {
	links := []span{v.serviceLink(e.GetService())}
	for n := range v.s.NodesByHostname(e.GetNode()) {
		links = append(links, v.nodeLink(n.GetId(), ""))
	}
	if e.GetStack() != "" && e.GetService() == "" && e.GetType() != "stack-removed" {
		links = append(links, linkTo("stack", e.GetStack()))
	}
	out := prose(e.GetText(), links...)
	if e.GetCount() > 1 {
		out = append(out, text(" "), tag(fmt.Sprintf("%d times", e.GetCount())))
	}
	return out
}

// recentEvents returns a card with the newest events that a query selects.
func (v *view) recentEvents(q timeline.Query) section {
	q.Limit = recentCount
	var list []event
	var order strings.Builder
	for _, e := range timeline.List(v.s, q) {
		e = proto.CloneOf(e)
		e.Text = withoutDigests(e.GetText(), "another image") // the page of events has them
		at := cell{ago(e.GetTime().AsTime())}
		if e.GetWho() != "" {
			at = append(at, text(" · "+model.CallerName(e.GetWho())))
		}
		list = append(list, event{State: eventState(e), Level: e.GetLevel(), At: detail(at...), Text: v.eventText(e)})
		fmt.Fprintln(&order, e.GetId())
	}
	out := card("events-card", "Recent events", block{ID: "events", Template: "timeline", Data: list, Order: order.String()})
	out.More = link("View all", address("events", "service", q.Service, "stack", q.Stack, "node", q.Node))
	return out
}

func eventsPage(v *view) []section {
	q := timeline.Query{
		Service: v.query.Get("service"), Stack: v.query.Get("stack"), Node: v.query.Get("node"),
		Level: v.query.Get("level"), Text: strings.TrimSpace(v.query.Get("text")), Limit: pageSize + 1,
	}
	q.Before, _ = strconv.ParseUint(v.query.Get("before"), 10, 64) // anything else selects the newest
	form := filter{Page: "events", Fields: []field{
		{Name: "text", Label: "Text", Type: "search", Value: q.Text},
		{Name: "level", Label: "Minimum level", Type: "select", Value: q.Level, Options: []string{"info", "warning", "error"}},
	}}
	for _, key := range []string{"service", "stack", "node"} {
		if value := v.query.Get(key); value != "" {
			form.Fields = append(form.Fields, field{Name: key, Label: capitalized(key), Type: "search", Value: value})
		}
	}
	t := table{Columns: []column{{Name: "Time"}, {"Level", status}, {"Event", prosaic}, {"User", names}}, Empty: nothing("No events", "")}
	list, older := timeline.List(v.s, q), ""
	if len(list) > pageSize {
		list, older = list[:pageSize], strconv.FormatUint(list[pageSize-1].GetId(), 10)
	}
	t.Pager = v.cursorPager(older)
	for _, e := range list {
		var who cell
		if e.GetWho() != "" {
			who = cell{text(model.CallerName(e.GetWho()))}
		}
		level := badge(eventState(e), capitalized(e.GetLevel()))
		t.add(e.GetText(), cell{whenStamp(e.GetTime())}, cell{level}, v.eventText(e), who)
	}
	return []section{card("events-card", "", form.block("event-filter"), t.block("events"))}
}
