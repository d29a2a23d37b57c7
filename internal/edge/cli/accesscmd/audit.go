package accesscmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
	"github.com/skep-dev/skep/internal/platform/audit"
)

func auditCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "audit",
		Short: "Show and verify the audit log",
		Long: `Show who changed what through a daemon, and verify that the record has not been tampered with. Each
daemon writes its own audit log of the API calls that changed something, were refused, or need the role
admin or auditor. skep audit ls --all shows the logs of all managers.`,
		Example: `  skep audit ls --all --tail 20
  skep audit verify`,
	}
	c.AddCommand(auditListCommand(a), auditVerifyCommand(a))
	return c
}

func auditListCommand(a *cmdutil.App) *cobra.Command {
	var (
		o   skepclient.ChangesOptions
		all bool
	)
	c := &cobra.Command{
		Use:   "ls [STACK]",
		Short: "List recent changes and denied requests",
		Long: `List the latest records in the audit log of the connected daemon, oldest first. Each record shows
the caller, source address, action, outcome and change. Without --all, this needs the role auditor
or admin.

With --all, the records of all managers are merged chronologically, and managers that do not respond
are reported. Viewers and operators see the changes to the services, volumes and other objects of
their own stacks, and who has entered their tasks.

STACK selects the records about a stack or a service: who changed it, and who entered its tasks.
STACK and --since imply --all. --since shows up to 10,000 records, unless --tail is given.`,
		Example: `  skep audit ls --tail 20

  # Who changed what in the swarm?
  skep audit ls --all
  skep audit ls shop --since 1h
  skep --json audit ls | jq '.[] | select(.outcome == "refused")'`,
		Args: cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) (err error) {
			if o.Tail < 1 {
				return fmt.Errorf("--tail %d must be 1 or more", o.Tail)
			}
			if len(given) > 0 {
				o.Stack = given[0]
			}
			if o.Since != "" && !c.Flags().Changed("tail") {
				o.Tail = maxAuditTail
			}
			o.Since, err = cmdutil.ParseTimestamp("--since", o.Since, time.Now())
			switch {
			case err != nil:
				return err
			case o.Stack != "" || o.Since != "":
				return auditOfAll(c.Context(), a, (*skepclient.Client).SearchChanges, o)
			case all:
				return auditOfAll(c.Context(), a, (*skepclient.Client).Changes, o.Tail)
			}
			return cmdutil.ShowFromNode(c.Context(), a, cmdutil.With((*skepclient.Client).Audit, o.Tail),
				func(records []skepclient.AuditRecord) error {
					table := []string{"SEQ\t" + auditColumns}
					for _, r := range records {
						table = append(table, fmt.Sprintf("%d\t%s", r.Seq, auditRow(r, r.Object)))
					}
					return printAuditTable(a.Out, table)
				})
		},
	}
	c.Flags().IntVar(&o.Tail, "tail", 100, "number of records to show")
	c.Flags().StringVar(&o.Since, "since", "", "show only records after this time (2006-01-02T15:04:05Z), or newer than this duration (10m)")
	c.Flags().BoolVar(&all, "all", false, "show the records of all managers")
	return c
}

// maxAuditTail is the most records that a daemon returns.
const maxAuditTail = 10000

const auditColumns = "TIME\tWHO\tROLE\tFROM\tWHAT\tOBJECT\tOUTCOME"

// auditRow formats a record as a tab-separated table row.
func auditRow(r skepclient.AuditRecord, object string) string {
	outcome := r.Outcome + cmdutil.Prefixed(": ", r.Reason)
	if r.Status >= 400 {
		outcome = fmt.Sprintf("%s (%d)%s", r.Outcome, r.Status, cmdutil.Prefixed(": ", r.Reason))
	}
	if r.DryRun {
		outcome = "dry run, " + outcome
	}
	if r.Skipped > 0 {
		outcome += fmt.Sprintf("; %d calls before it are not in the log", r.Skipped)
	}
	change := r.Change
	if r.Service != "" {
		change = "service: " + r.Service + cmdutil.Prefixed("; ", change)
	}
	return fmt.Sprintf("%s\t%q\t%s\t%s\t%s\t%q\t%s", r.Time.Local().Format("2006-01-02 15:04:05"), r.Who, r.Role, r.From,
		r.What, object, printable.Line(outcome+cmdutil.Prefixed(" | ", change)))
}

// auditOfAll prints the records of all managers that a method of the client returns for a query.
func auditOfAll[Q any](
	ctx context.Context, a *cmdutil.App, list func(*skepclient.Client, context.Context, Q) (*skepclient.Changes, error), query Q,
) error {
	d, err := a.ConnectSwarm(ctx)
	if err != nil {
		return err
	}
	answer, err := cmdutil.Send(ctx, d, cmdutil.With(list, query))
	if err != nil {
		return err
	}
	for _, s := range answer.Missing {
		_, _ = fmt.Fprintf(a.Err, "WARNING: the records of manager %s are missing: %s\n", s.Node, s.Reason) // a write error cannot be reported
	}
	if a.JSON {
		return a.PrintJSON(answer.Records)
	}
	table := []string{"MANAGER\t" + auditColumns}
	for _, c := range answer.Records {
		table = append(table, c.Node+"\t"+auditRow(c.AuditRecord, cmp.Or(c.Name, c.Object)))
	}
	return printAuditTable(a.Out, table)
}

func printAuditTable(out io.Writer, table []string) error {
	w := tabwriter.NewWriter(out, 0, 8, 2, ' ', 0)
	if _, err := fmt.Fprintln(w, strings.Join(table, "\n")); err != nil {
		return err
	}
	return w.Flush()
}

func auditVerifyCommand(a *cmdutil.App) *cobra.Command {
	var dataRoot, expect string
	c := &cobra.Command{
		Use:   "verify",
		Short: "Check that no record of the audit log was changed or removed",
		Long: `Verify the audit log of a daemon on this host: check that no record was modified and that the
sequence has no gaps.

The command prints the head of the log, SEQ:HASH. Store it on another host. Passing it to --expect
later proves that nothing up to that record was modified, replaced or truncated. Without it, a
rewrite of the entire log by a user with root access cannot be detected.`,
		Example: `  skep audit verify
  skep audit verify --expect 4711:5d41402a…`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			if host := a.RemoteHost(); host != "" && !c.Flags().Changed("data-root") {
				return fmt.Errorf("the daemon at %s is not on this host, whose files the command reads: run it there, "+
					"or pass --data-root to verify a log on this host", host)
			}
			var head *audit.Head
			if expect != "" {
				h, err := audit.ParseHead(expect)
				if err != nil {
					return fmt.Errorf("--expect: %w", err)
				}
				head = &h
			}
			report, err := audit.Verify(filepath.Join(dataRoot, "audit"), head)
			if err != nil {
				return err
			}
			if a.JSON {
				return a.PrintJSON(struct {
					audit.Report
					First uint64 `json:"first"`
					Head  string `json:"head"`
				}{report, report.First.Seq, report.Last.String()})
			}
			if report.Records == 0 {
				return fmt.Errorf("there is no audit log in %s: run this on the daemon's host, and pass its --data-root",
					filepath.Join(dataRoot, "audit"))
			}
			a.Infof("%s in %s are intact, from %d to %d, in %s", phrase.Plural(report.Records, "record"), phrase.Plural(report.Files, "file"),
				report.First.Seq, report.Last.Seq, filepath.Join(dataRoot, "audit"))
			if report.Skipped > 0 {
				a.Infof("%s counted but not written to the log", phrase.Plural(int(report.Skipped), "call"))
			}
			a.Infof("head %s", report.Last)
			return nil
		},
	}
	c.Flags().StringVar(&dataRoot, "data-root", daemonconfig.DefaultDataRoot, "data directory of the daemon")
	c.Flags().StringVar(&expect, "expect", "", "head (SEQ:HASH) printed by an earlier run, which the log must contain")
	return c
}
