package cli

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// TestConventions checks that all commands have one way to say the same thing.
func TestConventions(t *testing.T) {
	var walk func(*cobra.Command)
	walk = func(c *cobra.Command) {
		for _, fault := range unconventional(c) {
			t.Errorf("%s: %s", c.CommandPath(), fault)
		}
		for _, sub := range c.Commands() {
			walk(sub)
		}
	}
	walk(New(cmdutil.Env{}))
}

func unconventional(c *cobra.Command) (faults []string) {
	check := func(holds bool, rule string) {
		if !holds {
			faults = append(faults, rule)
		}
	}
	flag := c.Flags().Lookup
	check(flag("plan") == flag("dry-run"), "--plan and --dry-run must be one flag")
	check(!strings.Contains(c.Long+c.Example+c.Flags().FlagUsages(), "dry-run"), "its help must say --plan")
	check(c.Name() != "list" && c.Name() != "remove" && c.Name() != "delete", "its name must be ls or rm")
	check(c.Name() != "ls" || c.HasAlias("list"), "it needs the alias list")
	check(c.Name() != "rm" || c.HasAlias("remove"), "it needs the alias remove")
	check(flag("detach") == nil || flag("wait") != nil, "--detach needs its opposite, --wait")
	for name, shorthand := range map[string]string{"yes": "y", "detach": "d"} {
		check(flag(name) == nil || flag(name).Shorthand == shorthand, "--"+name+" needs the shorthand -"+shorthand)
	}
	for _, sub := range c.Commands() {
		for _, name := range sub.Aliases {
			found, _, _ := c.Find([]string{name})
			check(found == sub, "two of its subcommands are called "+name)
		}
	}
	return faults
}

func TestHabits(t *testing.T) {
	for _, c := range []struct{ words, flag, want string }{
		{"deploy -f a.yaml -c b.yaml --dry-run", "plan", "true"},
		{"deploy -d", "detach", "true"},
		{"deploy --wait=false", "wait", "false"},
		{"scale web=2 --wait", "detach", "false"},
		{"scale web=2 --wait=false", "detach", "true"},
		{"policy set no-floating-tags --dry-run", "plan", "true"},
		{"nodes ls --json", "json", "true"},
		{"volume list --json", "json", "true"},
	} {
		command, err := understood(strings.Fields(c.words))
		if err != nil || command.HasSubCommands() || command.Flags().Lookup(c.flag).Value.String() != c.want {
			t.Errorf("skep %s does not set --%s=%s: %v", c.words, c.flag, c.want, err)
		}
	}
}

func TestQuestionsGoToStandardError(t *testing.T) {
	for input, isConfirmed := range map[string]bool{"y\n": true, "YES": true, "n\n": false, "": false} {
		var out, errOut strings.Builder
		a := &cmdutil.App{Env: cmdutil.Env{In: strings.NewReader(input), Out: &out, Err: &errOut}}
		if yes, err := a.Ask("Continue?"); yes != isConfirmed || err != nil || out.Len() > 0 || !strings.Contains(errOut.String(), "[y/N]") {
			t.Errorf("%q: %v, with the output %q and %q", input, err, &out, &errOut)
		}
	}
}

func TestScriptsConfirmOnlyWithYes(t *testing.T) {
	in := strings.NewReader("y\n")
	a := &cmdutil.App{Env: cmdutil.Env{In: in}}
	if err := a.Confirm(false); err == nil || !strings.Contains(err.Error(), "--yes") || in.Len() != 2 {
		t.Errorf("got %v, and %d bytes of the input are left", err, in.Len())
	}
	if err := a.Confirm(true); err != nil {
		t.Error(err)
	}
}
