package ui

import (
	"net/http"
	"net/url"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// view is what a page is rendered from: one user's part of one snapshot at one time.
type view struct {
	ui      *UI
	request *http.Request
	page    page
	query   url.Values

	s        *store.Snapshot
	now      time.Time
	leader   string // the ID of the leader's node, "" if there is none
	overview *skepv1.OverviewResponse
	observed *skepv1.Observations       // nil without a leader
	routes   *skepv1.ListRoutesResponse // nil until httpsRoutes is called
	// main is the main button, once the page has chosen one with lead.
	main span

	// until is when to render again, even if the state does not change.
	until time.Time
	// fetched receives a value when data that the page lacked has arrived. It is nil unless the page is streamed.
	fetched chan struct{}
}

// look returns the requesting user's view of the state at a cursor.
func (u *UI) look(r *http.Request, p page, cursor *replica.Cursor) (*view, error) {
	s, err := u.cfg.Seen(r.Context(), cursor.Snapshot())
	if err != nil {
		return nil, err
	}
	v := &view{
		ui: u, request: r, page: p, query: r.URL.Query(),
		s: s, now: time.Now(), leader: u.cfg.Leader(), overview: u.cfg.Overview(r.Context(), s), observed: u.cfg.Observed(),
	}
	v.query.Del(haveParameter)
	v.until = v.now.Add(again)
	if at := v.overview.GetValidUntil(); at != nil {
		v.refreshAt(at.AsTime())
	}
	return v, nil
}

// refreshAt renders the page again at a time at the latest, if that is in the future.
func (v *view) refreshAt(at time.Time) {
	if at.After(v.now) {
		v.until = model.Earlier(v.until, at)
	}
}

// name returns the name of the object that the page is about.
func (v *view) name() string { return v.query.Get("name") }

// needs returns the permission that the user lacks to call an API route, or "".
func (v *view) needs(route string) string { return v.ui.cfg.Needs(v.request.Context(), route) }

// problemCount returns the number of problems, which the navigation and the window's title show.
func (v *view) problemCount() int {
	if v.leader == "" {
		return len(v.overview.GetDetails()) + 1
	}
	return len(v.overview.GetDetails())
}

// serviceNamed returns the service with a name, or nil.
func (v *view) serviceNamed(name string) *api.Service {
	return v.s.Service(v.s.IDByName(model.Services, name))
}

// serviceLink links to a service, if it exists.
func (v *view) serviceLink(name string) span {
	if v.serviceNamed(name) == nil {
		return text(name)
	}
	return linkTo("service", name)
}

// nodeLink links to the node with an ID. name stands for one that has left the swarm.
func (v *view) nodeLink(id, name string) span {
	n := v.s.Node(id)
	switch {
	case n == nil && name == "":
		return none()
	case n == nil:
		return text(name)
	}
	for other := range v.s.NodesByHostname(model.NodeName(n)) {
		if other.GetId() != id { // the host has joined again
			return link(model.NodeName(n), address("node", "name", id))
		}
	}
	return linkTo("node", model.NodeName(n))
}

// notFound is the page of an object that does not exist, or is outside the user's scope.
func (v *view) notFound(kind string) []section {
	list, _ := findPage(v.page.Parent) // every page of an object has one
	e := empty{
		Title: "There is no " + kind + " " + v.name(),
		Hint:  cell{text("It may have been removed, or belong to another team. "), link(list.Name, list.ID)},
	}
	return []section{{ID: "missing", Blocks: []block{e.block("not-found")}}}
}

// readsValues reports whether the user may read commands and the contents of configs, as those who change services do.
func (v *view) readsValues() bool { return v.needs("POST /services/{id}/update") == "" }
