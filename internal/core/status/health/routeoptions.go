package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
)

// authFault is why the forward authentication of a site admits no client. The zero value means that it works.
type authFault struct {
	text  string
	since time.Time
	// missing is set if there is no server, and unset if the server fails.
	missing bool
}

// authFault examines the authentication server of a site. That may be outside the scope, so the text names its address.
func (e *evaluation) authFault(site routes.Site) authFault {
	if !site.Auth.Enabled() {
		return authFault{}
	}
	prefix := "requests are refused, because the authentication server at " + site.Auth.Address()
	server, route, err := routes.AuthServer(e.State, site)
	if err != nil {
		return authFault{text: prefix + " is missing: " + err.Error(), since: timeOf(site.Service.GetMeta().GetUpdatedAt()), missing: true}
	}
	since, advice := timeOf(server.Service.GetMeta().GetUpdatedAt()), "an admin can see the cause with `skep status`"
	if e.State.Sees(server.Service) {
		since = cmp.Or(timeOf(e.service(server.Service).GetShortSince()), since)
		advice = "see `skep explain " + routes.URL(routes.Settings().Get(e.State), route) + "`"
	}
	_, backends := routes.Backends(e.State.Whole(), server)
	ready := slices.ContainsFunc(backends, func(b routes.Backend) bool { return b.Ready })
	if !ready && !autoscale.Asleep(server.Service) {
		return authFault{text: prefix + " has no ready task: " + advice, since: since}
	}
	for _, f := range e.failingRoutes(server.Service) {
		if f.GetRoute() == routes.Address(route) {
			return authFault{text: prefix + " mostly fails or times out: " + advice, since: timeOf(f.GetSince())}
		}
	}
	return authFault{}
}

// optionNotes describes what the router does to the requests and responses of a site.
func optionNotes(site routes.Site) (notes []string) {
	if limit := site.RateLimit; limit.Requests > 0 {
		notes = append(notes, fmt.Sprintf("each node allows a client %s in %s%s; further ones get 429",
			phrase.Plural(int(limit.Requests), "request"), limit.Period, forPaths(" for ", limit.Paths)))
	}
	if a := site.Auth; a.Enabled() {
		notes = append(notes, "the authentication server at "+a.Address()+" checks each request"+forPaths(" for ", a.Paths))
	}
	if site.AuthServer {
		notes = append(notes, "the service is an authentication server for other routes")
	}
	if site.Sticky {
		notes = append(notes, "a cookie keeps each client on one task")
	}
	if len(site.Headers) > 0 {
		notes = append(notes, "the router sets or removes these response headers: "+strings.Join(slices.Sorted(maps.Keys(site.Headers)), ", "))
	}
	if site.Compress {
		notes = append(notes, "text responses are compressed with gzip")
	}
	if site.DownloadPause > 0 {
		notes = append(notes, "a client may pause a download for "+site.DownloadPause.String())
	}
	return notes
}
