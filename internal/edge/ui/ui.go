package ui

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"hash/maphash"
	"io/fs"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/control/load"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/users"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// Config holds the data sources of the web UI.
type Config struct {
	// Follow returns a cursor over this manager's own copy of the state, or why there is none.
	Follow func() (*replica.Cursor, error)
	// Leader returns the id of the node that leads, "" if none does.
	Leader func() string
	// Lost returns when the leader was lost, and the ids of the managers that this one cannot reach.
	Lost func() (since time.Time, silent []string)
	// Seen, Overview and Explain are those of control/ops.
	Seen     func(ctx context.Context, whole *store.Snapshot) (*store.Snapshot, error)
	Overview func(ctx context.Context, s *store.Snapshot) *skepv1.OverviewResponse
	Explain  func(s *store.Snapshot, target string) (*skepv1.ExplainResponse, error)
	// API is the daemon's API, which actions call on behalf of the user.
	API http.Handler
	// Needs returns the permission that the user of ctx lacks to call an API route, or "".
	Needs func(ctx context.Context, route string) string
	// Summary returns the audit summary of an API route, or "".
	Summary func(route string) string
	// Load asks the nodes how busy they are, as control/load does.
	Load func(ctx context.Context, whole *store.Snapshot, q load.Query) (*skepv1.LoadResponse, error)
	// Lines answers with lines of logs.
	Lines httpapi.Handler
	// LoadCompose parses uploaded compose files. It must not let them read the files of this host.
	LoadCompose LoadCompose
	// Version is the build version. Browsers cache static files until it changes.
	Version string
}

// UI serves the pages.
type UI struct {
	cfg       Config
	templates templates
	seed      maphash.Seed // for section checksums
}

// New returns a UI.
func New(cfg Config) *UI {
	return &UI{cfg: cfg, templates: newTemplates(), seed: maphash.MakeSeed()}
}

// Routes returns the routes of the web UI. Links between pages are relative, so that `skep ui` can serve them below any
// path.
// Viewers may call all of them: an action calls other routes of the API, which check their own roles.
func (u *UI) Routes() []httpapi.Route {
	route := func(pattern string, h httpapi.Handler) httpapi.Route {
		return httpapi.Route{Pattern: pattern, Role: users.Viewer, Scope: httpapi.Filtered, Handler: h}
	}
	return []httpapi.Route{
		route("GET /skep/v1/ui/{page}", u.page),
		route("GET /skep/v1/ui/live/{page}", u.live),
		route("GET /skep/v1/ui/file/{name}", u.file),
		route("GET /skep/v1/ui/wrong", u.wrong),
		route("GET /skep/v1/ui/load", u.load),
		route("POST /skep/v1/ui/plan", u.plan),
		route("POST /skep/v1/ui/apply", u.apply),
		route("GET /skep/v1/ui/lines", u.lines),
	}
}

// policy is the Content-Security-Policy of all pages.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; " +
	"base-uri 'none'; frame-ancestors 'none'"

// look returns the requesting user's view of the state at a cursor.
func (u *UI) look(r *http.Request, cursor *replica.Cursor, now time.Time) (*pageState, error) {
	ctx := r.Context()
	s, err := u.cfg.Seen(ctx, cursor.Snapshot())
	if err != nil {
		return nil, err
	}
	overview, until := u.cfg.Overview(ctx, s), now.Add(again)
	if at := overview.GetValidUntil(); at != nil && at.AsTime().After(now) {
		until = model.Earlier(until, at.AsTime())
	}
	return &pageState{
		s: s, now: now, until: until, leader: u.cfg.Leader(), lost: u.cfg.Lost, overview: overview, explainer: u.cfg.Explain,
		needs:     func(route string) string { return u.cfg.Needs(ctx, route) },
		auditLogs: func(tail int) (*skepclient.Changes, error) { return u.as(r).skep.Changes(ctx, tail) },
		summaryOf: u.cfg.Summary,
	}, nil
}

func findPage(r *http.Request) (page, error) {
	for _, p := range allPages() {
		if p.ID == r.PathValue("page") {
			return p, nil
		}
	}
	return page{}, model.Errorf(model.NotFound, "there is no page %s", r.PathValue("page"))
}

// page serves a page, or an error page.
func (u *UI) page(w http.ResponseWriter, r *http.Request) error {
	html, err := u.whole(r)
	status := http.StatusOK
	if err != nil {
		if !strings.Contains(r.Header.Get("Accept"), "text/html") {
			return err
		}
		status = httpapi.StatusOf(err)
		if html, err = u.templates.make("sorry", err.Error()); err != nil {
			return err
		}
	}
	w.Header().Set("Cache-Control", "no-store")
	return sendStatus(w, r, status, "text/html; charset=utf-8", html)
}

// whole makes a page with all that is on it.
func (u *UI) whole(r *http.Request) ([]byte, error) {
	p, err := findPage(r)
	if err != nil {
		return nil, err
	}
	cursor, err := u.cfg.Follow()
	if err != nil {
		return nil, err
	}
	v, err := u.look(r, cursor, time.Now())
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	top, err := u.templates.make("top", u.frame(v, p, r.URL.Query()))
	if err != nil {
		return nil, err
	}
	out.Write(top)
	for _, s := range p.Make(v, r.URL.Query()) {
		html, err := u.templates.section(s)
		if err != nil {
			return nil, err
		}
		fmt.Fprintf(&out, "<section id=%q aria-label=%q data-sum=%q>%s</section>\n", s.ID, s.Title, sumOf(u.seed, s.ID, html), html)
	}
	bottom, err := u.templates.make("bottom", nil)
	if err != nil {
		return nil, err
	}
	out.Write(bottom)
	return out.Bytes(), nil
}

// frame returns the template data for a page's header and navigation.
func (u *UI) frame(v *pageState, shown page, query url.Values) any {
	type link struct {
		Page, Name string
		Here       bool
	}
	frame := struct {
		Title, Page, Query, Build, Leader string
		Now                               time.Time
		Nav                               []link
	}{Page: shown.ID, Build: u.cfg.Version, Leader: v.leader, Now: v.now, Title: shown.Name}
	if q := query.Encode(); q != "" {
		frame.Query = "?" + q
	}
	if name := query.Get("name"); name != "" {
		frame.Title = name
	}
	for _, p := range allPages() {
		if p.Name != "" {
			frame.Nav = append(frame.Nav, link{p.ID, p.Name, p.ID == shown.ID})
		}
	}
	return frame
}

// send writes a document, compressed if the client accepts gzip.
func send(w http.ResponseWriter, r *http.Request, kind string, data []byte) error {
	return sendStatus(w, r, http.StatusOK, kind, data)
}

func sendStatus(w http.ResponseWriter, r *http.Request, status int, kind string, data []byte) error {
	h := w.Header()
	h.Set("Content-Type", kind)
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Vary", "Accept-Encoding")
	if !strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		w.WriteHeader(status)
		_, err := w.Write(data)
		return err
	}
	h.Set("Content-Encoding", "gzip")
	w.WriteHeader(status)
	z, err := gzip.NewWriterLevel(w, gzip.BestSpeed)
	if err != nil {
		return err
	}
	if _, err := z.Write(data); err != nil {
		return err
	}
	return z.Close()
}

// file serves the script, the style and the icon.
func (u *UI) file(w http.ResponseWriter, r *http.Request) error {
	name := r.PathValue("name")
	kinds := map[string]string{"page.css": "text/css; charset=utf-8", "page.js": "text/javascript; charset=utf-8", "icon.svg": "image/svg+xml"}
	kind := kinds[name]
	if kind == "" {
		return model.Errorf(model.NotFound, "there is no file %s", name)
	}
	data, err := joined(name)
	if err != nil {
		return err
	}
	w.Header().Set("Cache-Control", "private, max-age=86400") // its address has the version
	return send(w, r, kind, data)
}

// joined returns a file followed by all others with the same extension, so that the browser needs one request.
func joined(name string) ([]byte, error) {
	data, err := files.ReadFile("pages/" + name)
	if err != nil {
		return nil, err
	}
	others, err := fs.Glob(files, "pages/*"+path.Ext(name))
	if err != nil {
		return nil, err
	}
	for _, other := range others {
		if other == "pages/"+name {
			continue
		}
		more, err := files.ReadFile(other)
		if err != nil {
			return nil, err
		}
		data = append(data, more...)
	}
	return data, nil
}

// wrong responds with the number of problems, for pages in background tabs.
func (u *UI) wrong(w http.ResponseWriter, r *http.Request) error {
	cursor, err := u.cfg.Follow()
	if err != nil {
		return err
	}
	v, err := u.look(r, cursor, time.Now())
	if err != nil {
		return err
	}
	return send(w, r, "text/plain; charset=utf-8", fmt.Append(nil, v.wrong()))
}
