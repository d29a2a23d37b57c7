package servicecmd

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

func historyCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "history SERVICE|STACK [FROM TO]",
		Short: "Show what changed in a service or stack, when, and by whom",
		Long: `Show the recent changes to a service: when each was made, by whom, and which settings it changed. Values of
environment variables are not shown. A revision that skep deploy made has its message or git commit. The
swarm keeps ten revisions of each service. Given two revision numbers of a service, the command shows
their differences.

For a stack, a revision is one deployment, or one user's consecutive changes to its services. It is kept
as long as the revisions of all its services are.

A * marks the current revision. Automatic rollbacks and secret rotations are revisions too. A
revision that "did not complete" was replaced or rolled back before its update succeeded.`,
		Example: `  skep history shop_web
  skep history shop_web 3 7
  skep history shop`,
		Args: cmdutil.Args(1, 3),
		RunE: func(c *cobra.Command, given []string) error {
			if len(given) == 2 {
				return fmt.Errorf("to compare, give the numbers of two revisions: usage: %s", c.UseLine())
			}
			if stack, err := isStack(c.Context(), a, given[0]); stack || err != nil {
				if err == nil && len(given) > 1 {
					err = fmt.Errorf("%s is a stack, and only revisions of a service can be compared", given[0])
				}
				if err != nil {
					return err
				}
				return stackHistory(c.Context(), a, given[0])
			}
			req := &skepv1.ListRevisionsRequest{ServiceId: given[0]}
			if len(given) == 3 {
				var err error
				req.From, err = parseRevision(given[0], given[1])
				if err != nil {
					return err
				}
				req.To, err = parseRevision(given[0], given[2])
				if err != nil {
					return err
				}
			}
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).ServiceHistory, req),
				func(list *skepv1.ListRevisionsResponse) error {
					if len(given) == 3 {
						printCompared(a, given, list.GetCompared())
						return nil
					}
					return printHistory(a, given[0], list.GetRevisions())
				})
		},
	}
}

// parseRevision parses the number of a revision of the named service or stack.
func parseRevision(name, text string) (uint64, error) {
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil || n == 0 {
		return 0, fmt.Errorf("a revision is a number that `skep history %s` shows, not %q", name, text)
	}
	return n, nil
}

func printCompared(a *cmdutil.App, given []string, changes []*skepv1.SettingChange) {
	if len(changes) == 0 {
		a.Infof("service %s: revisions %s and %s are the same", given[0], given[1], given[2])
		return
	}
	a.Infof("service %s, from revision %s to %s:", given[0], given[1], given[2])
	for _, change := range changes {
		a.Infof("  %s", planfmt.Change(change))
	}
}

func printHistory(a *cmdutil.App, service string, list []*skepv1.RevisionInfo) error {
	if len(list) == 0 {
		a.Infof("service %s has no history yet: it starts with the next change", service)
		return nil
	}
	rows := make([][]string, 0, len(list))
	for i, r := range list {
		number := strconv.FormatUint(r.GetNumber(), 10)
		if r.GetCurrent() {
			number += " *"
		}
		changes := planfmt.RevisionChanges(r.GetChanges(), r.GetMessage())
		switch {
		case changes != "":
		case r.GetNumber() == 1:
			changes = "the first one"
		case i == len(list)-1:
			changes = "earlier revisions are no longer kept"
		default:
			changes = "no setting changed"
		}
		if r.GetIncomplete() {
			changes += " (did not complete)"
		} else if r.GetUnstable() {
			changes += " (unstable)"
		}
		when := "-"
		if r.GetAt() != nil {
			when = cmdutil.Ago(r.GetAt().AsTime())
		}
		rows = append(rows, []string{number, r.GetMessage(), when, cmdutil.OrDash(model.CallerName(r.GetWho())), changes})
	}
	return printRevisions(a, rows)
}

// printRevisions prints a table of revisions. It leaves out the column of messages if that is empty.
func printRevisions(a *cmdutil.App, rows [][]string) error {
	header := []string{"REVISION", "MESSAGE", "CHANGED", "BY", "WHAT"}
	at := slices.Index(header, "MESSAGE")
	empty := !slices.ContainsFunc(rows, func(row []string) bool { return row[at] != "" })
	for i, row := range rows {
		row[at] = cmdutil.OrDash(row[at])
		if empty {
			rows[i] = slices.Delete(row, at, at+1)
		}
	}
	if empty {
		header = slices.Delete(header, at, at+1)
	}
	return a.Table(header, rows)
}
