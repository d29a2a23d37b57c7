package ui

import (
	"compress/gzip"
	"context"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/load"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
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
	// Observed returns the leader's recent observations, nil if there are none. The function may be nil too.
	Observed func() *skepv1.Observations
	// API is the daemon's API, which actions call on behalf of the user.
	API http.Handler
	// Needs returns the permission that the user of ctx lacks to call an API route, or "".
	Needs func(ctx context.Context, route string) string
	// Summary returns the audit summary of an API route, or "".
	Summary func(route string) string
	// Load asks the nodes for their resource usage, as control/load does.
	Load func(ctx context.Context, whole *store.Snapshot, q load.Query) (*skepv1.LoadResponse, error)
	// History asks them for their usage history.
	History func(ctx context.Context, whole *store.Snapshot, q load.HistoryQuery) (*skepv1.UsageHistory, error)
	// Lines serves log lines.
	Lines httpapi.Handler
	// LoadCompose parses uploaded compose files. It must not let them read the files of this host.
	LoadCompose LoadCompose
	// Version is the build version. Browsers cache static files until it changes.
	Version string
}

// UI serves the pages.
type UI struct {
	renderer

	cfg   Config
	cache remoteCache
}

// New returns a UI.
func New(cfg Config) *UI {
	if cfg.Observed == nil {
		cfg.Observed = func() *skepv1.Observations { return nil }
	}
	return &UI{renderer: newRenderer(), cfg: cfg, cache: remoteCache{entries: map[string]*remoteEntry{}}}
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
		route("GET /skep/v1/ui/wrong", u.problemCount),
		route("POST /skep/v1/ui/plan", u.plan),
		route("POST /skep/v1/ui/apply", u.apply),
		route("GET /skep/v1/ui/lines", u.lines),
		route("GET /skep/v1/ui/deploymentlog", u.deploymentLog),
	}
}

// policy is the Content-Security-Policy of all pages.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; " +
	"base-uri 'none'; frame-ancestors 'none'"

// page serves a page, or an error page.
func (u *UI) page(w http.ResponseWriter, r *http.Request) error {
	html, err := u.whole(r)
	status := http.StatusOK
	if err != nil {
		if !strings.Contains(r.Header.Get("Accept"), "text/html") {
			return err
		}
		status = httpapi.StatusOf(err)
		html, err = u.render("sorry", capitalized(err.Error()))
		if err != nil {
			return err
		}
	}
	w.Header().Set("Cache-Control", "no-store")
	return sendStatus(w, r, status, "text/html; charset=utf-8", html)
}

// whole renders the page that a request asks for.
func (u *UI) whole(r *http.Request) ([]byte, error) {
	p, err := findPage(r.PathValue("page"))
	if err != nil {
		return nil, err
	}
	cursor, err := u.cfg.Follow()
	if err != nil {
		return nil, err
	}
	v, err := u.look(r, p, cursor)
	if err != nil {
		return nil, err
	}
	sections := v.sections()
	content, err := u.content(sections)
	if err != nil {
		return nil, err
	}
	return u.document(v.frame(), u.sum(contentID, []byte(layout(sections))), content)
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
	h.Set("Referrer-Policy", "same-origin")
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
	data, err := bundle(name)
	if err != nil {
		return err
	}
	w.Header().Set("Cache-Control", "private, max-age=86400") // its address has the version
	return send(w, r, kind, data)
}

// bundle returns a file followed by all others with the same extension, so that the browser needs one request.
func bundle(name string) ([]byte, error) {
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

// problemCount responds with the number of problems, for pages in background tabs.
func (u *UI) problemCount(w http.ResponseWriter, r *http.Request) error {
	cursor, err := u.cfg.Follow()
	if err != nil {
		return err
	}
	v, err := u.look(r, page{}, cursor)
	if err != nil {
		return err
	}
	return send(w, r, "text/plain; charset=utf-8", fmt.Append(nil, v.problemCount()))
}
