package cmdutil

import (
	"strings"
	"testing"
)

func TestOnlyRawOutputControlsTerminal(t *testing.T) {
	const text, shown = "\x1b]0;title\a", `\u001b]0;title\u0007`
	var out strings.Builder
	a := &App{Env: Env{Out: Escaping(&out)}}
	a.Infof("%s", text)
	live := a.Live()
	live.Show([]string{text})
	live.Width = 80
	live.Show([]string{text + "\n"})
	if _, err := Raw(a.Out).Write([]byte(text)); err != nil {
		t.Fatal(err)
	}
	if want := shown + "\n" + shown + "\n\x1b[1A\x1b[2K" + shown + " \n" + text; out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}
