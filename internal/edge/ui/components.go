package ui

import (
	"net/url"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
)

// These are the components of the design system. pages/components.html renders them, and pages/components.css styles
// them.

// span is a piece of inline content. Kind selects its markup, and the fields that matter.
type span struct {
	Kind string
	Text string
	// Href is the address of a link, Title a tooltip.
	Href, Title string
	State       State
	At          time.Time
	// Percent is the level of a meter, Path the SVG path of a sparkline.
	Percent  int
	Path     string
	Button   *button
	Children cell
}

// Long reports whether the text may be wrapped in a table, which keeps shorter names on one line.
func (s span) Long() bool { return len(s.Text) > 30 }

// cell is a run of inline content.
type cell []span

func text(s string) span { return span{Kind: "text", Text: s} }
func dim(s string) span  { return span{Kind: "dim", Text: s} }
func code(s string) span { return span{Kind: "code", Text: s} }
func tag(s string) span  { return span{Kind: "tag", Text: s} }

func strong(s string) span { return span{Kind: "strong", Text: s} }

// output shows the output of a program.
func output(s string) span { return span{Kind: "output", Text: strings.TrimRight(s, "\n")} }

// none stands for a value that is unknown or does not apply.
func none() span { return dim("–") }

// expandable shows secondary text, of which a long one is collapsed. id identifies it on the page.
func expandable(id, s string) span {
	const shown = 120
	if runes := []rune(s); len(runes) > shown {
		return span{Kind: "expandable", Href: id, Title: string(runes[:shown/2]) + "…", Text: s}
	}
	return detail(text(s))
}

func badge(state State, label string) span { return span{Kind: "badge", State: state, Text: label} }

// line starts a new line, and detail a new line of secondary text.
func line(content ...span) span   { return span{Kind: "line", Children: content} }
func detail(content ...span) span { return span{Kind: "detail", Children: content} }

// address returns the relative URL of a page, with pairs of query keys and values. Empty values are left out.
func address(page string, pairs ...string) string {
	query := url.Values{}
	for i := 0; i+1 < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			query.Set(pairs[i], pairs[i+1])
		}
	}
	return withQuery(page, query)
}

func withQuery(page string, query url.Values) string {
	if len(query) == 0 {
		return page
	}
	return page + "?" + query.Encode()
}

func link(label, href string) span { return span{Kind: "link", Text: label, Href: href} }

// linkTo links to the page of an object, such as a "service" or a "node".
func linkTo(page, name string) span { return link(name, address(page, "name", name)) }

// linkButton is a link that looks like a button.
func linkButton(label, href string) span { return span{Kind: "linkbutton", Text: label, Href: href} }

// when shows a date and time in the browser's time zone.
func when(at time.Time) span {
	if at.Unix() <= 0 {
		return none()
	}
	return span{Kind: "time", At: at}
}

func whenStamp(at *timestamppb.Timestamp) span { return when(at.AsTime()) }

// ago shows how long ago a time was, or how far ahead it is.
func ago(at time.Time) span {
	s := when(at)
	if s.Kind == "time" {
		s.Kind = "ago"
	}
	return s
}

// elapsed shows the seconds since a time, which the browser counts.
func elapsed(since time.Time) span { return span{Kind: "elapsed", At: since} }

// joined separates spans with a text. Without spans it returns none.
func joined(separator string, list []span) cell {
	var out cell
	for i, s := range list {
		if i > 0 {
			out = append(out, text(separator))
		}
		out = append(out, s)
	}
	if len(out) == 0 {
		return cell{none()}
	}
	return out
}

// stacked puts each span on its own line. Without spans it returns none.
func stacked(list []span) cell {
	out := make(cell, len(list))
	for i, s := range list {
		out[i] = line(s)
	}
	if len(out) == 0 {
		return cell{none()}
	}
	return out
}

// maxLinks is the number of objects that a cell names.
const maxLinks = 6

// linksTo links to the pages of the first few objects.
func linksTo(page string, names []string) cell {
	var list []span
	for _, name := range names[:min(len(names), maxLinks)] {
		list = append(list, linkTo(page, name))
	}
	if more := len(names) - maxLinks; more > 0 {
		list = append(list, dim(countMore(more)))
	}
	return joined(", ", list)
}

// The styles of columns. Without one, a column does not wrap.
const (
	names   = "names"   // wraps, at any character if it must
	prosaic = "prose"   // wraps, and takes the remaining width
	status  = "status"  // has no label on a phone
	numeric = "number"  // is aligned to the right
	buttons = "buttons" // has a heading only for screen readers
)

// column is a column of a table. The first one names the row.
type column struct{ Name, Style string }

// row is a row of a table. Key identifies it, and is what the search box matches.
type row struct {
	Key   string
	Cells []cell
}

// table is a table, which becomes a list of cards when it is narrow.
type table struct {
	Columns []column
	Rows    []row
	// Empty is shown instead of a table without rows.
	Empty empty
	Pager pager
}

func (t *table) add(key string, cells ...cell) { t.Rows = append(t.Rows, row{key, cells}) }

// Wide reports whether the table needs more room than most.
func (t table) Wide() bool { return len(t.Columns) > 6 }

// block returns the block of the table, without the columns that are empty in every row.
func (t table) block(id string) block {
	for i := len(t.Columns) - 1; i > 0; i-- {
		if !slices.ContainsFunc(t.Rows, func(r row) bool { return len(r.Cells[i]) > 0 }) {
			t.Columns = slices.Delete(t.Columns, i, i+1)
			for j := range t.Rows {
				t.Rows[j].Cells = slices.Delete(t.Rows[j].Cells, i, i+1)
			}
		}
	}
	var order strings.Builder
	for _, r := range t.Rows {
		order.WriteString(r.Key + "\n")
	}
	return block{ID: id, Template: "table", Data: t, Order: order.String()}
}

// empty explains why there is nothing to show, and what to do about it.
type empty struct {
	Title string
	Hint  cell
	// Failed is set if the data could not be read.
	Failed bool
}

func nothing(title, hint string) empty { return empty{Title: title, Hint: prose(hint)} }

func (e empty) block(id string) block { return block{ID: id, Template: "empty", Data: e} }

// fact is a named value.
type fact struct {
	Name  string
	Value cell
}

// facts is a list of named values.
type facts []fact

// add adds a value, unless there is none.
func (f *facts) add(name string, value ...span) {
	if len(value) > 1 || len(value) == 1 && value[0].Text != none().Text && (value[0].Kind != "text" || value[0].Text != "") {
		*f = append(*f, fact{name, value})
	}
}

func (f facts) block(id string) block { return block{ID: id, Template: "facts", Data: f} }

// summary is the head of an object's page.
type summary struct {
	Status  cell
	Facts   facts
	Toolbar toolbar
}

func (s summary) section() section {
	return section{ID: "summary", Blocks: []block{{ID: "summary-head", Template: "summary", Data: s}}}
}

// toolbar is a row of buttons.
type toolbar cell

// Needs returns the permission that the user lacks for the first disabled button, or "".
func (t toolbar) Needs() string {
	for _, s := range t {
		if s.Button != nil && s.Button.Needs != "" {
			return s.Button.Needs
		}
	}
	return ""
}

func (t toolbar) block(id string) block { return block{ID: id, Template: "toolbar", Data: t} }

// notice is a message with a state, and optionally a progress bar and buttons.
type notice struct {
	State     State
	Title     string
	Lines     []cell
	Done, All int
	Toolbar   toolbar
}

// notices returns a section for some notices. It is invisible without any.
func notices(id string, list ...notice) section {
	s := section{ID: id, Plain: true}
	if len(list) > 0 {
		s.Blocks = []block{{ID: id + "-list", Template: "notices", Data: list}}
	}
	return s
}

// tile is a headline figure.
type tile struct {
	Name, Href, Value, Note string
}

// tab is a link to one of several forms of a page.
type tab struct {
	Name, Href string
	Current    bool
}

// filter is a form that selects the rows of a page. Its fields are query parameters.
type filter struct {
	Page   string
	Fields []field
}

func (f filter) block(id string) block { return block{ID: id, Template: "filter", Data: f} }
