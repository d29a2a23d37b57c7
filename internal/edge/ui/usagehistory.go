package ui

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/load"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/status/usagehistory"
)

const (
	// chartsPerPage is the number of nodes or replicas whose charts a page shows, and routesPerService that of the routes on
	// the page of a service.
	chartsPerPage, routesPerService = 20, 3
	// historyRefreshes is how often a history is fetched, at most, in the time that it spans.
	historyRefreshes = 1440
)

// period is a choice of how far back charts go. ID is the value of the query parameter "since".
type period struct {
	ID, Name string
	Length   time.Duration
}

func periods() []period {
	return []period{
		{"1h", "1 hour", time.Hour},
		{"12h", "12 hours", 12 * time.Hour},
		{"24h", "24 hours", 24 * time.Hour},
		{"7d", "7 days", usagehistory.Retention},
	}
}

// pastUsage is the usage history that the nodes have reported for the period of a page.
type pastUsage struct {
	result[*skepv1.UsageHistory]

	period period
	tabs   block
}

// pastUsage fetches the history for a page, whose ID it needs for the links to other periods.
func (v *view) pastUsage(page string, q load.HistoryQuery) pastUsage {
	all := periods()
	chosen := all[max(slices.IndexFunc(all, func(p period) bool { return p.ID == v.query.Get("since") }), 0)]
	var tabs []tab
	for _, p := range all {
		query := maps.Clone(v.query)
		query.Set("since", p.ID)
		tabs = append(tabs, tab{Name: p.Name, Href: withQuery(page, query), Current: p == chosen})
	}
	whole := v.s.Whole()
	fetched := remote[*skepv1.UsageHistory]{
		Key: fmt.Sprint("history ", chosen.ID, q), Every: max(v.everyNode(), chosen.Length/historyRefreshes), Wait: briefly,
		Fetch: func(ctx context.Context, _ *caller) (*skepv1.UsageHistory, error) {
			recent := q
			recent.Since = time.Now().Add(-chosen.Length)
			return v.ui.cfg.History(ctx, whole, recent)
		},
	}.get(v)
	return pastUsage{result: fetched, period: chosen, tabs: block{ID: "periods", Template: "periods", Data: tabs}}
}

// card shows groups of charts, or why there are none, and which nodes have not answered.
func (p pastUsage) card(title string, groups ...chartGroup) section {
	out := card("usage-card", title, p.tabs)
	if e, is := p.missing("the usage history"); is {
		out.Blocks = append(out.Blocks, e.block("no-charts"))
		return out
	}
	var failures []string
	for _, n := range p.Value.GetNodes() {
		if n.GetError() != "" {
			failures = append(failures, n.GetError())
		}
	}
	if len(failures) > 0 {
		out.Blocks = append(out.Blocks, footnotes("usage-failures", "Data is missing: ", failures))
	}
	for i, group := range groups {
		group.Span = p.period.Name + " ago"
		out.Blocks = append(out.Blocks, block{ID: fmt.Sprint("charts-", i), Template: "charts", Data: group})
	}
	if len(groups)+len(failures) == 0 {
		out.Blocks = append(out.Blocks, nothing("Nothing was recorded in this period", "").block("no-charts"))
	}
	return out
}

// highestReplica returns the highest values among the replicas of the history, with the starts and kills of all.
func (p pastUsage) highestReplica() *skepv1.UsageSeries {
	highest := usagehistory.NewUsage(p.Value.GetSteps())
	for _, r := range p.Value.GetReplicas() {
		usagehistory.MergeUsage(highest, r)
		highest.Limit, highest.Reserved = r.GetLimit(), r.GetReserved()
	}
	return highest
}

func (v *view) serviceCharts(name string) section {
	p := v.pastUsage("service", load.HistoryQuery{Service: name})
	highest := p.highestReplica()
	marks := marksOf(p.Value, name, highest)
	var groups []chartGroup
	if replicas := len(p.Value.GetReplicas()); replicas > 0 {
		groups = append(groups, chartGroup{Charts: usageCharts(p.Value, highest), Marks: marks})
		if replicas > 1 {
			groups[0].Name = cell{text(fmt.Sprintf("The highest of %d replicas", replicas))}
		}
	}
	routes := p.Value.GetRoutes()
	for _, r := range routes[:min(len(routes), routesPerService)] {
		title := text(r.GetName())
		if v.routeNamed(r.GetName()).GetService() == name {
			title = link(r.GetName(), address("route", "name", r.GetName(), "since", p.period.ID))
		}
		groups = append(groups, chartGroup{Name: cell{title}, Charts: routeCharts(p.Value, r), Marks: marks})
	}
	out := p.card("Resource usage", groups...)
	out.More = link("By replica", address("load", "service", name, "since", p.period.ID))
	return out
}

func (v *view) nodeCharts(id, name string) section {
	p := v.pastUsage("node", load.HistoryQuery{Node: id})
	var groups []chartGroup
	for _, n := range p.Value.GetNodes() {
		groups = append(groups, chartGroup{Charts: usageCharts(p.Value, n), Marks: marksOf(p.Value, "", p.highestReplica())})
	}
	out := p.card("Resource usage", groups...)
	out.More = link("By replica", address("load", "node", name, "since", p.period.ID))
	return out
}

// routePage charts the requests to a route.
func routePage(v *view) []section {
	route := v.routeNamed(v.name())
	if route == nil {
		return v.notFound("route")
	}
	service := route.GetService()
	var head summary
	head.Facts.add("Site", v.routeLink(route))
	head.Facts.add("Service", v.serviceLink(service))
	head.Facts.add("Ready tasks", text(ratio(route.GetReady(), route.GetDesired())))
	p := v.pastUsage("route", load.HistoryQuery{Service: service})
	var groups []chartGroup
	for _, r := range p.Value.GetRoutes() {
		if r.GetName() == v.name() {
			groups = append(groups, chartGroup{Charts: routeCharts(p.Value, r), Marks: marksOf(p.Value, service, p.highestReplica())})
		}
	}
	charts := p.card("Requests", groups...)
	charts.More = link("Failed requests", address("logs", "name", service, "failed", "1"))
	return []section{head.section(), charts, v.recentEvents(timeline.Query{Service: service})}
}

// routeNamed returns the route of a service with a host and path, or nil.
func (v *view) routeNamed(name string) *skepv1.RouteInfo {
	for _, r := range v.httpsRoutes().GetRoutes() {
		if hasHistory(r) && r.GetHost()+r.GetPath() == name {
			return r
		}
	}
	return nil
}

// hasHistory reports whether the requests of a route reach a service, and so are counted.
func hasHistory(r *skepv1.RouteInfo) bool { return r.GetService() != "" && r.GetRedirect() == "" }

// usagePage charts each node, or each replica of a service or a node.
func usagePage(v *view) []section {
	q := load.HistoryQuery{Service: v.query.Get("service"), Node: v.query.Get("node")}
	q.NodesOnly = q.Service == "" && q.Node == ""
	p := v.pastUsage("load", q)
	head, list := notices("actions"), p.Value.GetReplicas()
	if q.NodesOnly {
		head, list = v.nodeTabs("load"), p.Value.GetNodes()
	}
	list, pager := pagedBy(v, "page", list, chartsPerPage)
	var groups []chartGroup
	for _, s := range list {
		group := chartGroup{Name: cell{text(s.GetName())}, Charts: usageCharts(p.Value, s)}
		if len(s.GetNodes()) > 0 {
			group.Name = slices.Concat(group.Name, cell{text(" on ")}, linksTo("node", s.GetNodes()))
		}
		if s.GetService() != "" {
			group.Marks = marksOf(p.Value, s.GetService(), s)
		}
		groups = append(groups, group)
	}
	charts := p.card("", groups...)
	charts.Blocks = append(charts.Blocks, block{ID: "chart-pager", Template: "pager", Data: pager})
	return []section{head, charts}
}
