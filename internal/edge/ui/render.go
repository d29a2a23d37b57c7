package ui

import (
	"bytes"
	"embed"
	"fmt"
	"hash/maphash"
	"html/template"
	"strconv"
	"strings"
	"time"
)

//go:embed pages
var files embed.FS

// block is a part of a page that changes as a whole.
type block struct {
	// ID is the element's id. Template renders its content from Data.
	ID, Template string
	Data         any
	// Order changes when the block's content would move on screen.
	Order string
	// Quick is set if most changes of the block need no new HTML.
	Quick *quick
}

// quick holds the parts of a block that the script can update without new HTML.
type quick struct {
	Rest  string // fingerprint of the rest of the block
	Marks string // the states of the tasks in it, a letter for each
	Tally string
}

// The columns of a page. Sections without one take the whole width.
const (
	mainColumn = "main"
	sideColumn = "side"
)

// section is a card with blocks. It is invisible while it has none.
type section struct {
	ID, Title string
	// More is a link beside the title.
	More   span
	Column string
	// Plain omits the card around the blocks.
	Plain  bool
	Blocks []block
}

func card(id, title string, blocks ...block) section {
	return section{ID: id, Title: title, Blocks: blocks}
}

// in places sections in a column. Those of the side column must follow those of the main column.
func in(column string, list ...section) []section {
	for i := range list {
		list[i].Column = column
	}
	return list
}

// outline changes when a section needs to be replaced, and not only its blocks.
func (s section) outline() string {
	var out strings.Builder
	fmt.Fprintln(&out, s.Title, s.More.Text, s.More.Href)
	for _, b := range s.Blocks {
		out.WriteString(b.ID + " ")
	}
	return out.String()
}

// layout changes when the whole content of a page needs to be replaced.
func layout(sections []section) string {
	var out strings.Builder
	for _, s := range sections {
		out.WriteString(s.ID + " ")
	}
	return out.String()
}

// renderer turns components into HTML.
type renderer struct {
	templates *template.Template
	seed      maphash.Seed // for checksums
}

func newRenderer() renderer {
	return renderer{template.Must(template.New("").Funcs(template.FuncMap{
		"legend": legend, "prose": func(s string) cell { return prose(s) },
		"iso": func(t time.Time) string { return t.UTC().Format(time.RFC3339) },
		"utc": func(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") },
	}).ParseFS(files, "pages/*.html")), maphash.MakeSeed()}
}

// render executes one template.
func (r renderer) render(name string, data any) ([]byte, error) {
	var b bytes.Buffer
	if err := r.templates.ExecuteTemplate(&b, name, data); err != nil {
		return nil, fmt.Errorf("render the page: %w", err)
	}
	return b.Bytes(), nil
}

// sum returns the checksum of an element's content.
func (r renderer) sum(id string, html []byte) string {
	return strconv.FormatUint(maphash.String(r.seed, id)^maphash.Bytes(r.seed, html), 36)
}

// section renders the content of a section's element.
func (r renderer) section(s section) ([]byte, error) {
	var out bytes.Buffer
	if s.Title != "" && len(s.Blocks) > 0 {
		head, err := r.render("cardhead", s)
		if err != nil {
			return nil, err
		}
		out.Write(head)
	}
	for _, b := range s.Blocks {
		html, err := r.render(b.Template, b.Data)
		if err != nil {
			return nil, err
		}
		fmt.Fprintf(&out, "<div id=\"%s\">%s</div>\n", template.HTMLEscapeString(b.ID), html)
	}
	return out.Bytes(), nil
}

// content renders all sections of a page, in their columns.
func (r renderer) content(sections []section) ([]byte, error) {
	var out bytes.Buffer
	column := ""
	enter := func(next string) {
		switch {
		case next == column:
		case column == "":
			out.WriteString(`<div class="columns"><div>`)
		case next == "":
			out.WriteString(`</div></div>`)
		default:
			out.WriteString(`</div><div>`)
		}
		column = next
	}
	for _, s := range sections {
		html, err := r.section(s)
		if err != nil {
			return nil, err
		}
		class := ` class="card"`
		if s.Plain {
			class = ""
		}
		enter(s.Column)
		fmt.Fprintf(&out, "<section id=%q%s data-sum=%q>%s</section>\n", s.ID, class, r.sum(s.ID, html), html)
	}
	enter("")
	return out.Bytes(), nil
}

// document puts a frame around the content of a page. sum is the checksum of its layout.
func (r renderer) document(f frame, sum string, content []byte) ([]byte, error) {
	top, err := r.render("top", f)
	if err != nil {
		return nil, err
	}
	bottom, err := r.render("bottom", nil)
	return fmt.Appendf(top, "<div id=%q data-sum=%q>%s</div>\n%s", contentID, sum, content, bottom), err
}

// contentID is the id of the element that holds the sections.
const contentID = "content"
