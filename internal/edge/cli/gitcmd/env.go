package gitcmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/redact"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/compose"
)

func envCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "env",
		Short: "Store the variables of a stack's compose files",
		Long: `Store variables in the swarm, so that every deployment of a stack has them: yours, a colleague's and those
from git. They fill ${NAME} in the compose files, and secrets with the key environment. A service with
env_file: .env gets all of them, except the values of secrets, and the file may then be missing.

They override the values in .env. In ${NAME}, the environment of skep deploy and its --env-file take
precedence.

The swarm stores them encrypted. The operators of the stack can read them, and viewers cannot.

The swarm records who sets each variable. An admin's deployment refuses an operator's value if it would
change a service with access to its hosts, or select a file of the admin's computer. The admin adopts
the value by setting it.`,
		Example: `  skep env set shop DOMAIN=shop.example.com
  skep env set shop --env-file .env
  skep env ls shop`,
		RunE: cmdutil.RequireSubcommand,
	}
	c.AddCommand(envLsCommand(a), envSetCommand(a), envRmCommand(a), envRollbackCommand(a), envApplyCommand(a))
	return c
}

func envLsCommand(a *cmdutil.App) *cobra.Command {
	var withValues bool
	c := &cobra.Command{
		Use:   "ls [STACK]",
		Short: "List the stored variables",
		Long: `List the variables of one stack, or of all, and who set them. PREVIOUS is the value that skep env rollback
restores. The values are hidden unless you ask for them.`,
		Example: `  skep env ls shop --values`,
		Args:    cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			list, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).ListVariables, strings.Join(given, "")))
			if err != nil {
				return err
			}
			var rows [][]string
			for _, stack := range list.GetStacks() {
				for _, name := range namesOf(stack) {
					value, isSet := stack.GetValues()[name]
					switch value = strconv.Quote(value); {
					case !isSet:
						value = "(removed)"
					case !withValues:
						value, stack.Values[name] = redact.Hidden, redact.Hidden
					}
					previous := "-"
					if p := stack.GetPrevious()[name]; p != nil {
						previous = strconv.Quote(p.GetValue())
						if !withValues {
							previous, p.Value = redact.Hidden, redact.Hidden
						}
						previous += " (" + describeAuthor(p.GetAuthor()) + ")"
					}
					rows = append(rows, []string{stack.GetStack(), name, value, describeAuthor(stack.GetAuthors()[name]), previous})
				}
			}
			return a.PrintResponse(list, func() error {
				if len(rows) == 0 {
					a.Infof("no variables: store some with `skep env set`")
					return nil
				}
				return a.Table([]string{"STACK", "NAME", "VALUE", "SET BY", "PREVIOUS"}, rows)
			})
		},
	}
	c.Flags().BoolVar(&withValues, "values", false, "show the values")
	return c
}

// namesOf returns the sorted names of the variables of a stack, with those whose removal no admin has confirmed.
func namesOf(v *skepv1.StackVariables) []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(v.GetValues())), maps.Keys(v.GetAuthors()))
	slices.Sort(names)
	return slices.Compact(names)
}

func describeAuthor(a *variables.Author) string {
	switch {
	case a == nil:
		return "not recorded"
	case variables.IsOperator(a):
		return "operator: " + a.GetUser()
	}
	return "admin: " + a.GetUser()
}

func envSetCommand(a *cmdutil.App) *cobra.Command {
	var files []string
	c := &cobra.Command{
		Use:   "set STACK [NAME[=VALUE]…]",
		Short: "Store variables for a stack",
		Long: `Store variables for a stack, which need not exist yet. A name without a value takes that of your
environment, which keeps it out of the shell's history. References in an --env-file, such as ${HOST},
are resolved before its values are stored.

A service gets a variable only if its compose file uses it, as ${NAME} or with env_file: .env, and only
with the next deployment, or with skep env apply if the stack follows a git branch. The deployment names
the variables that no file uses.`,
		Example: `  skep env set shop DOMAIN=shop.example.com REPLICAS=3
  skep env set shop --env-file .env`,
		Args: cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) error {
			if strings.Contains(given[0], "=") {
				return errors.New("the stack is missing: run `skep env set STACK NAME=VALUE`")
			}
			values, err := readVariables(a, files, given[1:])
			if err != nil {
				return err
			}
			return changeVariables(c.Context(), a, &skepv1.SetVariablesRequest{Stack: given[0], Set: values}, "stored")
		},
	}
	c.Flags().StringArrayVar(&files, "env-file", nil, "file in the format of .env, or - for standard input (repeatable)")
	return c
}

// readVariables returns the variables of env files and of arguments.
func readVariables(a *cmdutil.App, files, args []string) (map[string]string, error) {
	environment, values := map[string]string{}, map[string]string{}
	for _, pair := range a.Environ() {
		name, value, _ := strings.Cut(pair, "=")
		environment[name] = value
	}
	for _, file := range files {
		text, err := readLimited(a, file, variables.MaxBytes)
		var notes []string
		if err == nil {
			notes, err = compose.ReadEnvFile(file, []byte(text), values, environment)
		}
		if err != nil {
			return nil, fmt.Errorf("--env-file: %w", err)
		}
		for _, note := range notes {
			a.Warn(note)
		}
	}
	for name := range values {
		if strings.HasPrefix(name, "COMPOSE_") {
			_, _ = fmt.Fprintf(a.Err, "note: %s is not stored: it works only in the file .env\n", name) // a write error cannot be reported
			delete(values, name)
		}
	}
	for _, arg := range args {
		name, value, given := strings.Cut(arg, "=")
		if !given {
			value, given = environment[name]
			if !given {
				return nil, fmt.Errorf("%.40q has no value, and is not in your environment: write NAME=VALUE", name)
			}
		}
		values[name] = value
	}
	if len(values) == 0 {
		return nil, errors.New("there is no variable to store: give NAME=VALUE, or --env-file with a file that has some")
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if err := variables.CheckOne(name, values[name]); err != nil {
			return nil, err
		}
	}
	return values, nil
}

func envRmCommand(a *cmdutil.App) *cobra.Command {
	var all bool
	c := &cobra.Command{
		Use:   "rm STACK [NAME…]",
		Short: "Remove stored variables",
		Long:  `Remove variables of a stack, with their previous values. Variables outlive skep rm, as volumes do.`,
		Example: `  skep env rm shop REPLICAS
  skep env rm shop --all`,
		Args: cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) error {
			req := &skepv1.SetVariablesRequest{Stack: given[0], Remove: given[1:]}
			if all == (len(given) > 1) {
				return errors.New("name the variables to remove, or give --all")
			}
			if all {
				list, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).ListVariables, given[0]))
				if err != nil {
					return err
				}
				for _, stack := range list.GetStacks() {
					req.Remove = namesOf(stack)
				}
			}
			return changeVariables(c.Context(), a, req, "removed")
		},
	}
	c.Flags().BoolVar(&all, "all", false, "remove all variables of the stack")
	return c
}

// changeVariables sends a change, and says how to apply it.
func changeVariables(ctx context.Context, a *cmdutil.App, req *skepv1.SetVariablesRequest, done string) error {
	return cmdutil.Show(ctx, a, cmdutil.With((*skepclient.Client).SetVariables, req), func(resp *skepv1.SetVariablesResponse) error {
		if adopted := resp.GetAdopted(); len(adopted) > 0 {
			a.Infof("confirmed %s for stack %s as an admin", phrase.Few(adopted), req.GetStack())
		} else if !resp.GetChanged() {
			a.Infof("the variables of stack %s are unchanged", req.GetStack())
		}
		if !resp.GetChanged() {
			return nil
		}
		names := slices.Concat(slices.Sorted(maps.Keys(req.GetSet())), req.GetRemove(), req.GetRestore())
		next := "the next deployment"
		if _, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).ListGit, req.GetStack())); err == nil {
			next = "the next commit or `skep env apply " + req.GetStack() + "`"
		}
		a.Infof("%s %s for stack %s: only services whose files use a variable get the change, with %s",
			done, phrase.Few(names), req.GetStack(), next)
		return nil
	})
}
