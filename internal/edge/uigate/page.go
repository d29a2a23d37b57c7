package uigate

import (
	"bytes"
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"html/template"
	"net/http"
	"strings"
)

var (
	//go:embed page.html
	pageHTML string
	//go:embed page.css
	pageStyle string
	//go:embed page.js
	pageScript string
)

// Refusal says why a request was refused, and what to do next.
type Refusal struct {
	Status int
	Title  string
	// Text is whole sentences. Commands stand between backticks.
	Text string
	// Temporary is set if the same request may succeed later, or at another manager.
	Temporary bool
	// UsedLink is set if the request has a link that another browser has opened.
	UsedLink bool
}

// page is a page of a gate. Clients that did not ask for HTML, such as the scripts of the web UI, get only its Text.
type page struct {
	Status      int
	Title, Text string
	Temporary   bool
	// Providers and Users are choices. Both lead to the page Next, if that is set.
	Providers []string
	Users     []User
	Next      string
	// UsedLink is the code of a link that the page offers to revoke, and OtherLink of one that it offers to open.
	UsedLink, OtherLink string
	// Retry is where the user can try again, and Continue where the current session continues.
	Retry, Continue string
	// SignedIn makes the start page continue to the web UI.
	SignedIn bool
}

func forbidden(title, text string) page {
	return page{Status: http.StatusForbidden, Title: title, Text: text}
}

func (r *Refusal) page() page {
	return page{Status: r.Status, Title: r.Title, Text: r.Text, Temporary: r.Temporary}
}

// renderer writes pages. Their style and script are inline, because each request without a session needs a connection.
type renderer struct {
	template *template.Template
	policy   string
}

func newRenderer() renderer {
	source := func(text string) string {
		sum := sha256.Sum256([]byte(text))
		return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
	}
	return renderer{
		template: template.Must(template.New("").Funcs(template.FuncMap{"odd": func(i int) bool { return i%2 == 1 }}).Parse(pageHTML)),
		policy: "default-src 'none'; script-src " + source(pageScript) + "; style-src " + source(pageStyle) +
			"; img-src data:; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
	}
}

func wantsHTML(r *http.Request) bool { return strings.Contains(r.Header.Get("Accept"), "text/html") }

// show responds with a page.
func (g renderer) show(w http.ResponseWriter, r *http.Request, p page) {
	h := w.Header()
	h.Set("Cache-Control", "no-store, no-transform") // Cloudflare would hide email addresses, for a script that the policy blocks
	if p.Temporary {
		h.Set("Retry-After", "1") // open pages keep reconnecting
	}
	opensLinks := r.URL.Path == "/" // a link that is pasted into any such page only changes its fragment
	if isStartPage := opensLinks && p.Status == http.StatusOK; !wantsHTML(r) && !isStartPage {
		http.Error(w, p.Text, p.Status)
		return
	}
	var html bytes.Buffer
	err := g.template.Execute(&html, struct {
		page

		OpensLinks bool
		Parts      []string
		Style      template.CSS
		Script     template.JS
	}{p, opensLinks, strings.Split(p.Text, "`"), template.CSS(pageStyle), template.JS(pageScript)}) //nolint:gosec // both are embedded files
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	h.Set("Content-Security-Policy", g.policy)
	h.Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(p.Status)
	_, _ = w.Write(html.Bytes()) // fails only if the browser has disconnected
}

// continueTo sends a client that has signed in to a path.
func continueTo(w http.ResponseWriter, r *http.Request, path string) {
	w.Header().Set("Cache-Control", "no-store")
	if wantsHTML(r) {
		http.Redirect(w, r, path, http.StatusSeeOther)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = w.Write([]byte(path)) // fails only if the client has disconnected
}
