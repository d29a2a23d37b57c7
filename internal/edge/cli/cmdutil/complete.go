package cmdutil

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// completionTimeout is the timeout for shell completion if the daemon does not respond.
const completionTimeout = time.Second

// placeholder matches an argument placeholder in a usage line: SERVICE|TASK, [STACK], SERVICE=N….
var placeholder = regexp.MustCompile(`[A-Z]+(-[A-Z]+)*`)

// CompleteArgs sets up shell completion for the arguments of c and its subcommands. A command's usage line determines
// the kind of each argument; file arguments are left to the shell.
func (a *App) CompleteArgs(c *cobra.Command) {
	for _, sub := range c.Commands() {
		a.CompleteArgs(sub)
	}
	if c.HasSubCommands() || c.ValidArgsFunction != nil || len(c.ValidArgs) > 0 {
		return
	}
	words := strings.Fields(c.Use)[1:]
	if len(words) == 0 {
		c.ValidArgsFunction = cobra.NoFileCompletions
		return
	}
	kinds := placeholder.FindAllString(words[0], -1)
	if strings.HasPrefix(strings.Trim(words[0], "["), "-") || slices.Contains(kinds, "FILE") || slices.Contains(kinds, "DIR") {
		return
	}
	many := strings.Contains(words[0], "…") || strings.Contains(words[0], "...")
	_, number := strings.CutSuffix(strings.TrimRight(words[0], "…"), "=N")
	c.ValidArgsFunction = func(c *cobra.Command, given []string, _ string) ([]string, cobra.ShellCompDirective) {
		if len(given) > 0 && !many {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		ctx, cancel := context.WithTimeout(c.Context(), completionTimeout)
		defer cancel()
		var names []string
		for _, kind := range kinds {
			names = append(names, a.objectNames(ctx, kind)...)
		}
		slices.Sort(names)
		names = slices.DeleteFunc(slices.Compact(names), func(n string) bool { return n == "" || slices.Contains(given, n) })
		if !number {
			return names, cobra.ShellCompDirectiveNoFileComp
		}
		for i := range names {
			names[i] += "="
		}
		return names, cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveNoSpace
	}
}

// objectNames returns the names of all objects of a kind, as spelled in usage lines. It ignores errors, which would only
// disturb a user who is still typing.
func (a *App) objectNames(ctx context.Context, kind string) (names []string) {
	defer a.disconnect()
	d, err := a.ConnectSwarm(ctx)
	if err != nil {
		return nil
	}
	switch kind {
	case "SERVICE", "STACK":
		list, _ := d.ServiceList(ctx, client.ServiceListOptions{}) // errors are ignored, see above
		for _, s := range list.Items {
			if kind == "STACK" {
				names = append(names, s.Spec.Labels[stackname.Label])
			} else {
				names = append(names, s.Spec.Name)
			}
		}
	case "NODE":
		list, _ := d.NodeList(ctx, client.NodeListOptions{})
		for _, n := range list.Items {
			names = append(names, n.Description.Hostname)
		}
	case "NETWORK":
		list, _ := d.NetworkList(ctx, client.NetworkListOptions{Filters: client.Filters{}.Add("scope", "swarm")})
		for _, n := range list.Items {
			names = append(names, n.Name)
		}
	case "SECRET":
		list, _ := d.SecretList(ctx, client.SecretListOptions{})
		for _, s := range list.Items {
			names = append(names, s.Spec.Name)
		}
	case "USER":
		answer, _ := skepclient.New(d).ListUsers(ctx)
		for _, u := range answer.GetUsers() {
			names = append(names, u.GetUser().GetName())
		}
	case "TOKEN-ID":
		answer, _ := skepclient.New(d).ListTokens(ctx)
		for _, t := range answer.GetTokens() {
			names = append(names, ShortID(t.GetId()))
		}
	}
	return names
}
