package cmdutil

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"

	"golang.org/x/term"

	"github.com/skep-dev/skep/internal/core/printable"
)

// PrintJSON prints a value for scripts.
func (a *App) PrintJSON(v any) error {
	e := json.NewEncoder(Raw(a.Out))
	e.SetIndent("", "  ")
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return fmt.Errorf("print: %w", err)
	}
	return nil
}

// JSONLine returns a value as one line of JSON. Encoding cannot fail for strings and maps of strings.
func JSONLine(v any) []byte {
	data, err := json.Marshal(v)
	if err != nil {
		return []byte(err.Error() + "\n")
	}
	return append(data, '\n')
}

// Table prints rows in columns.
func (a *App) Table(header []string, rows [][]string) error {
	// All rows keep their empty cells: tabwriter aligns only cells that have a neighbor in the next row.
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 3, ' ', 0)
	for _, row := range append([][]string{header}, rows...) {
		cells := make([]string, len(row))
		for i, cell := range row {
			cells[i] = printable.Line(cell)
		}
		if _, err := fmt.Fprintln(w, strings.Join(cells, "\t")); err != nil {
			return fmt.Errorf("print: %w", err)
		}
	}
	if err := w.Flush(); err != nil {
		return fmt.Errorf("print: %w", err)
	}
	for line := range strings.Lines(text.String()) {
		if _, err := fmt.Fprintln(a.Out, strings.TrimRight(line, " \n")); err != nil {
			return fmt.Errorf("print: %w", err)
		}
	}
	return nil
}

// Infof prints one line for the user, unless JSON output was requested.
func (a *App) Infof(format string, values ...any) {
	if !a.JSON {
		_, _ = fmt.Fprintf(a.Out, format+"\n", values...) // a write error cannot be reported
	}
}

// TerminalWidth returns the width of w, or 0 if it is not a terminal.
func TerminalWidth(w io.Writer) int {
	f, ok := Raw(w).(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		return 0
	}
	width, _, err := term.GetSize(int(f.Fd()))
	if err != nil || width < 20 {
		return 80
	}
	return width
}

// TerminalHeight returns the height of w in lines, or 0 if it is not a terminal.
func TerminalHeight(w io.Writer) int {
	f, ok := Raw(w).(*os.File)
	if !ok {
		return 0
	}
	_, height, err := term.GetSize(int(f.Fd()))
	if err != nil {
		return 0
	}
	return height
}

// Live shows lines that change: on a terminal in place, elsewhere each line when it changes.
type Live struct {
	w     io.Writer
	Width int      // 0 when w is no terminal
	shown []string // the lines currently displayed
}

// Live returns a display for lines that change.
func (a *App) Live() *Live {
	if a.JSON {
		return &Live{w: io.Discard}
	}
	return &Live{w: Raw(a.Out), Width: TerminalWidth(a.Out)}
}

// Show replaces the lines.
func (l *Live) Show(lines []string) {
	var b strings.Builder
	if l.Width > 0 && len(l.shown) > 0 {
		fmt.Fprintf(&b, "\x1b[%dA", len(l.shown))
	}
	for i, line := range lines {
		switch {
		case l.Width > 0:
			fmt.Fprintf(&b, "\x1b[2K%s\n", Truncate(printable.Line(line), l.Width-1))
		case i >= len(l.shown) || l.shown[i] != line:
			fmt.Fprintln(&b, printable.Text(line))
		}
	}
	for i := len(lines); l.Width > 0 && i < len(l.shown); i++ {
		b.WriteString("\x1b[2K\n")
		lines = append(lines, "")
	}
	l.shown = append([]string(nil), lines...)
	_, _ = io.WriteString(l.w, b.String()) // a write error cannot be reported
}
