package ui

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// lines serves log lines to the logs page.
func (u *UI) lines(w http.ResponseWriter, r *http.Request) error {
	if err := checkLogOrigin(r); err != nil {
		return err
	}
	return u.cfg.Lines(w, r)
}

// checkLogOrigin rejects a cross-origin request for a log.
func checkLogOrigin(r *http.Request) error {
	if site := r.Header.Get("Sec-Fetch-Site"); site != "" && site != "same-origin" {
		return model.Errorf(model.Denied, "cross-origin requests may not read the logs of this swarm")
	}
	return nil
}

// logsPage shows the logs of a service, stack, task or node. Its script fetches the lines.
func logsPage(v *view) []section {
	if v.name() == "" {
		return v.logSources()
	}
	form := struct {
		Name   string
		Tasks  []string
		Routed bool
	}{Name: v.name()}
	for s := range v.s.Services() {
		name := model.NameOf(s)
		if name != v.name() && stackname.FromLabel(s.GetSpec().GetAnnotations()) != v.name() {
			continue
		}
		form.Routed = form.Routed || routes.Labeled(s)
		for t := range v.s.TasksByService(s.GetId()) {
			if t.GetSlot() != 0 {
				form.Tasks = append(form.Tasks, fmt.Sprintf("%s.%d", name, t.GetSlot()))
			}
		}
	}
	slices.SortFunc(form.Tasks, func(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) })
	form.Tasks = slices.Compact(form.Tasks)
	return []section{{ID: "log-form", Plain: true, Blocks: []block{{ID: "logs", Template: "logs", Data: form, Order: fmt.Sprint(form)}}}}
}

// logSources lists what has logs.
func (v *view) logSources() []section {
	var services, nodes []string
	for _, o := range v.overview.GetServices() {
		services = append(services, o.GetName())
	}
	for _, o := range v.overview.GetNodes() {
		nodes = append(nodes, o.GetHostname())
	}
	one := func(id, title string, names []string) section {
		if len(names) == 0 {
			return card(id+"-card", "")
		}
		return card(id+"-card", title, block{ID: id, Template: "logsources", Data: names, Order: fmt.Sprint(names)})
	}
	return []section{
		one("stacks", "Logs of a stack", slices.Sorted(maps.Keys(v.stacks()))), one("services", "Logs of a service", services),
		one("nodes", "Logs of the tasks on a node", nodes),
	}
}
