package clitest

import (
	"errors"
	"html"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/edge/cli"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

var (
	equivalentCommand = regexp.MustCompile(`<pre id="plan-command">([^<]*)</pre>`)
	shellWord         = regexp.MustCompile(`(?:'[^']*'|\\.|[^\s'\\])+`)
)

// CheckDialog fails the test unless the CLI accepts each command of skep that a page of the web UI gives as the
// equivalent of its dialog. It runs none.
func CheckDialog(t *testing.T, page string) {
	t.Helper()
	found := equivalentCommand.FindStringSubmatch(page)
	if found == nil {
		return
	}
	for line := range strings.Lines(html.UnescapeString(found[1])) {
		rest, isOfSkep := strings.CutPrefix(line, "skep ")
		if !isOfSkep {
			continue
		}
		if err := parse(shellWord.FindAllString(rest, -1)); err != nil {
			t.Errorf("the equivalent command `%s` does not work: %v", strings.TrimSpace(line), err)
		}
	}
}

// parse checks that some words name a command, and that it takes their flags and arguments.
func parse(words []string) error {
	if at := slices.Index(words, "<"); at >= 0 {
		words = words[:at]
	}
	c, rest, err := cli.New(cmdutil.Env{}).Find(words)
	if err != nil {
		return err
	}
	if c.HasAvailableSubCommands() {
		return errors.New("it names no subcommand of " + c.CommandPath())
	}
	if err := c.ParseFlags(rest); err != nil {
		return err
	}
	return errors.Join(c.ValidateArgs(c.Flags().Args()), c.ValidateRequiredFlags(), c.ValidateFlagGroups())
}
