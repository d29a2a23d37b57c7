package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/sim/golden"
)

const referenceDir = "../../../docs/reference/cli"

// TestReference compares the command reference with the help texts; -update rewrites it, as `make generate` does.
func TestReference(t *testing.T) {
	pages := pagesOf(t, New(cmdutil.Env{}))
	if golden.Updating() {
		if err := os.RemoveAll(referenceDir); err != nil {
			t.Fatal(err)
		}
		if err := os.MkdirAll(referenceDir, 0o755); err != nil {
			t.Fatal(err)
		}
		for name, text := range pages {
			if err := os.WriteFile(filepath.Join(referenceDir, name), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		return
	}
	there, err := filepath.Glob(filepath.Join(referenceDir, "*"))
	if err != nil {
		t.Fatal(err)
	}
	have := map[string]string{}
	for _, path := range there {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		have[filepath.Base(path)] = string(text)
	}
	if diff := cmp.Diff(pages, have); diff != "" {
		t.Errorf("%s is not up to date: run `make generate` (-help texts +pages):\n%s", referenceDir, diff)
	}
}

// pagesOf returns the pages: README.md about the program, and one for each of its commands with
// the commands below it.
func pagesOf(t *testing.T, root *cobra.Command) map[string]string {
	t.Helper()
	var list strings.Builder
	for _, group := range root.Groups() {
		fmt.Fprintf(&list, "\n## %s\n\n| command | does |\n|---|---|\n", strings.TrimSuffix(group.Title, ":"))
		for _, c := range documented(root) {
			if c.GroupID == group.ID {
				fmt.Fprintf(&list, "| [%s](%s.md) | %s |\n", c.CommandPath(), c.Name(), c.Short)
			}
		}
	}
	pages := map[string]string{}
	commands := documented(root)
	pages["README.md"] = section(t, root) + list.String()
	root.PersistentFlags().VisitAll(hide) // README.md has them
	for _, c := range commands {
		text := section(t, c)
		below := allBelow(c)
		c.PersistentFlags().VisitAll(hide) // said once on the page
		for _, sub := range below {
			text += "\n#" + strings.ReplaceAll(section(t, sub), "\n## ", "\n### ")
		}
		pages[c.Name()+".md"] = text
	}
	for name, text := range pages {
		pages[name] = "<!-- Made from the help texts by `make generate`. -->\n\n" + text
	}
	return pages
}

// documented returns the visible commands directly below c.
func documented(c *cobra.Command) []*cobra.Command {
	var out []*cobra.Command
	for _, sub := range c.Commands() {
		if sub.IsAvailableCommand() && sub.Name() != "help" {
			out = append(out, sub)
		}
	}
	return out
}

// allBelow returns all visible commands below c.
func allBelow(c *cobra.Command) []*cobra.Command {
	var out []*cobra.Command
	for _, sub := range documented(c) {
		out = append(append(out, sub), allBelow(sub)...)
	}
	return out
}

func hide(f *pflag.Flag) { f.Hidden = true }

// section returns the text about one command, with a heading of the first level.
func section(t *testing.T, c *cobra.Command) string {
	t.Helper()
	hideBoolValues(c)
	var b bytes.Buffer
	if err := doc.GenMarkdownCustom(c, &b, func(string) string { return "" }); err != nil {
		t.Fatal(err)
	}
	text, _, _ := strings.Cut(b.String(), "### SEE ALSO")
	for _, change := range [][2]string{
		{`(?m)^##(#?) `, "#$1 "},
		{`(?s)\n\n[^\n]*\n\n## Synopsis\n`, "\n"}, // the short text, which the long one says again
		{`(?m)^ *-h, --help .*\n`, ""},
		{"## Options\n\n```\n```\n", ""},
	} {
		text = regexp.MustCompile(change[0]).ReplaceAllString(text, change[1])
	}
	return strings.TrimSpace(text) + "\n"
}
