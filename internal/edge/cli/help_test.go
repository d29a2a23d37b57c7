package cli

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// TestHelp checks that every command has a summary, a description and a working example.
func TestHelp(t *testing.T) {
	var walk func(*cobra.Command)
	walk = func(c *cobra.Command) {
		t.Run(c.CommandPath(), func(t *testing.T) { checkHelp(t, c) })
		for _, sub := range documented(c) {
			walk(sub)
		}
	}
	walk(New(cmdutil.Env{}))
}

func checkHelp(t *testing.T, c *cobra.Command) {
	t.Helper()
	switch {
	case c.Short == "" || len(c.Short) > 80 || strings.HasSuffix(c.Short, "."):
		t.Errorf("the short text must be one line without a full stop: %q", c.Short)
	case len(c.Long) < len(c.Short):
		t.Errorf("the long text must say what the command does: %q", c.Long)
	case !strings.HasPrefix(c.Example, "  "):
		t.Errorf("an example is missing, or not indented by two spaces: %q", c.Example)
	}
	for line := range strings.Lines(c.Long) {
		if len([]rune(line)) > 110 {
			t.Errorf("line too long for a terminal: %s", line)
		}
	}
	shown := false
	for line := range strings.Lines(strings.ReplaceAll(c.Example, "\\\n", "")) {
		words := regexp.MustCompile(`"[^"]*"|'[^']*'|\S+`).FindAllString(line, -1) // a quoted text is one argument
		if len(words) == 0 || words[0] != "skep" {
			continue
		}
		words = words[1:]
		for i, word := range words {
			if word == "|" || word == "<" || word == ">" {
				words = words[:i]
				break
			}
		}
		used, err := understood(words)
		if err != nil {
			t.Errorf("the example `%s` does not work: %v", strings.TrimSpace(line), err)
			continue
		}
		shown = shown || used.CommandPath() == c.CommandPath() || c.HasSubCommands() && strings.HasPrefix(used.CommandPath(), c.CommandPath())
	}
	if !shown {
		t.Error("no example shows the command")
	}
}

// understood returns the command that words name, if it takes the flags and arguments behind it.
func understood(words []string) (*cobra.Command, error) {
	c, rest, err := New(cmdutil.Env{}).Find(words)
	if err != nil {
		return nil, err
	}
	if err := c.ParseFlags(rest); err != nil {
		return nil, err
	}
	return c, c.ValidateArgs(c.Flags().Args())
}

// TestFirstScreen checks that every command is in a group, and that a terminal of 24 lines shows the everyday ones.
func TestFirstScreen(t *testing.T) {
	var out strings.Builder
	root := New(cmdutil.Env{Out: &out})
	root.SetArgs([]string{"--help"})
	if err := root.Execute(); err != nil {
		t.Fatal(err)
	}
	for _, c := range documented(root) {
		if c.GroupID == "" {
			t.Errorf("%s is in no group", c.Name())
		}
	}
	screen := strings.Join(strings.Split(out.String(), "\n")[:23], "\n")
	for name := range strings.FieldsSeq(groups()[0].commands) {
		if !strings.Contains(screen, "\n  "+name+" ") {
			t.Errorf("the first screen lacks %s:\n%s", name, screen)
		}
	}
}

// TestClientKnowsNodeCommands checks that the client-only program has a placeholder for each command that it lacks.
func TestClientKnowsNodeCommands(t *testing.T) {
	names := func(commands []*cobra.Command) (list []string) {
		for _, c := range commands {
			if !c.Hidden {
				list = append(list, c.Name()+": "+strings.TrimSuffix(c.Short, " (on a server)"))
			}
		}
		return slices.Sorted(slices.Values(list))
	}
	if got, want := names(needLinux()), names(nodeCommands(new(cmdutil.App))); !slices.Equal(got, want) {
		t.Errorf("placeholders for %v, want %v", got, want)
	}
}
