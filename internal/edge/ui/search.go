package ui

import (
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// searchPage lists the objects whose names contain a text.
func searchPage(v *view) []section {
	wanted := strings.ToLower(strings.TrimSpace(v.query.Get("q")))
	t := table{
		Columns: []column{{"Name", names}, {"Status", status}, {"Type", prosaic}},
		Empty:   empty{Title: "No results", Hint: cell{text("No name contains “" + wanted + "”.")}},
	}
	add := func(kind string, name span, state func() span) {
		if strings.Contains(strings.ToLower(name.Text), wanted) {
			t.add(name.Text, cell{name}, cell{state()}, cell{text(kind)})
		}
	}
	blank := func() span { return text("") }
	stacks := v.stacks()
	for _, name := range slices.Sorted(maps.Keys(stacks)) {
		add("Stack", linkTo("stack", name), func() span { return v.stackBadge(name, stacks[name]) })
	}
	for _, o := range v.overview.GetServices() {
		add("Service", linkTo("service", o.GetName()), func() span { return v.serviceBadge(o) })
	}
	for _, o := range v.overview.GetNodes() {
		add("Node", v.nodeLink(o.GetId(), ""), func() span { return v.nodeBadge(o) })
	}
	for _, r := range v.httpsRoutes().GetRoutes() {
		add("Route", link(r.GetHost()+r.GetPath(), "routes"), blank)
	}
	for _, r := range volumes.List(v.s, "") {
		add("Volume", link(volumeName(r), address("volume", "name", volumes.SlotName(r))), func() span { return v.volumeBadge(r) })
	}
	for _, n := range slices.SortedFunc(v.s.Networks(), byName) {
		add("Network", link(model.NameOf(n), "networks"), blank)
	}
	for _, s := range visiblePayloads(v.s.Secrets()) {
		add("Secret", link(model.NameOf(s), "secrets"), blank)
	}
	for _, c := range visiblePayloads(v.s.Configs()) {
		add("Config", linkTo("config", model.NameOf(c)), blank)
	}
	t.Rows, t.Pager = paged(v, "page", t.Rows)
	return []section{card("results-card", "", t.block("results"))}
}
