package importcmd

import (
	"fmt"

	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// statusLine shows the current step on a terminal, until there is output to print.
type statusLine struct {
	a     *cmdutil.App
	width int // zero without a terminal
}

func newStatusLine(a *cmdutil.App) *statusLine {
	if a.JSON {
		return &statusLine{a: a}
	}
	return &statusLine{a: a, width: cmdutil.TerminalWidth(a.Out)}
}

func (s *statusLine) progress(format string, values ...any) {
	if s.width > 0 {
		line := cmdutil.Truncate(printable.Line(fmt.Sprintf(format, values...)), s.width-1)
		_, _ = fmt.Fprint(cmdutil.Raw(s.a.Out), "\r\x1b[2K"+line) // a write error cannot be reported
	}
}

func (s *statusLine) clear() { s.progress("") }

// say prints a line that stays.
func (s *statusLine) say(format string, values ...any) {
	s.clear()
	s.a.Infof(format, values...)
}
