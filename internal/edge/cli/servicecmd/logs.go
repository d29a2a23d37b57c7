package servicecmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/task/logs"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// logsFlags are the flags of the logs command.
type logsFlags struct {
	follow, timestamps, raw, stdout, stderr, fixed, ignoreCase, https bool
	tail, since, until, grep, request                                 string
	around                                                            int
}

func logsCommand(a *cmdutil.App) *cobra.Command {
	var o logsFlags
	c := &cobra.Command{
		Use:   "logs SERVICE|STACK|NODE|TASK…",
		Short: "Print and search the logs of services, stacks, nodes or tasks",
		Long: `Print the standard output and standard error of containers in chronological order. Each line is prefixed
with its task and node.

With --grep, --since or --until, the command also searches the logs of removed tasks, which nodes keep
for seven days by default. Each node sends only matching lines. If a node does not respond, the command
reports it and continues with the others; the exit code is then 1, unless it is following the logs.
Following continues across a leader change.

With --https, print the requests that the HTTPS routers of all nodes handled for a service or a stack: the
client, method, host and path, protocol, status, size of the response, duration, task, request ID and,
after a failure, its reason. Each node keeps up to 10 MiB for each service, and --tail applies to each of
these logs.

With --request, print the lines that contain a request ID, from both the access logs and the tasks of a
service or a stack. The router sends that ID to the task and to the client in the header X-Request-Id.`,
		Example: `  skep logs shop_web
  skep logs -f --tail 20 --since 10m shop_web
  skep logs --grep 'status=5\d\d' -C 3 shop
  skep logs --grep timeout -i --since 1h w1
  skep logs --https -f shop_web
  skep logs --request 3f9c1b7e5a2d48c6 shop`,
		Args: cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) error {
			if c.Flags().Changed("request") && o.request == "" { // as from an unset variable; it would select all lines
				return errors.New("--request needs the value of the header X-Request-Id")
			}
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			query, err := o.query(given, time.Now())
			if err != nil {
				return err
			}
			return printLogs(c.Context(), a, d, query, &o)
		},
	}
	f := c.Flags()
	f.BoolVarP(&o.follow, "follow", "f", false, "keep printing new lines")
	f.StringVarP(&o.tail, "tail", "n", "all", "number of lines from the end of the log of each task, or all")
	f.StringVar(&o.since, "since", "", "print only lines after this time (2006-01-02T15:04:05Z), or newer than this duration (10m)")
	f.StringVar(&o.until, "until", "", "print only lines before this time, or older than this duration")
	f.StringVar(&o.grep, "grep", "", "print only lines that match this regular expression (RE2)")
	f.BoolVarP(&o.fixed, "fixed-strings", "F", false, "treat the --grep pattern as a literal string, not a regular expression")
	f.BoolVarP(&o.ignoreCase, "ignore-case", "i", false, "make --grep case-insensitive")
	f.IntVarP(&o.around, "context", "C", 0, "number of lines of the same task to print around each line that --grep or --request finds")
	f.BoolVar(&o.stdout, "stdout", false, "print only what went to standard output")
	f.BoolVar(&o.stderr, "stderr", false, "print only what went to standard error")
	f.BoolVar(&o.https, "https", false, "print the access log of the HTTPS router instead of the output of tasks")
	f.StringVar(&o.request, "request", "", "print only the lines of the access log and of tasks that contain this request `ID`")
	f.BoolVarP(&o.timestamps, "timestamps", "t", false, "print the time of each line")
	f.BoolVar(&o.raw, "raw", false, "print the lines without the name of the task")
	return c
}

// query converts the flags to the options of a request.
func (o *logsFlags) query(given []string, now time.Time) (q skepclient.LogsOptions, err error) {
	if o.request != "" && o.grep != "" {
		return q, errors.New("--request searches for the ID: omit --grep")
	}
	find := cmp.Or(o.grep, o.request)
	if find == "" && (o.fixed || o.ignoreCase || o.around != 0) {
		return q, errors.New("--fixed-strings, --ignore-case and --context apply to --grep: add --grep TEXT")
	}
	if o.https && (o.stdout || o.stderr) {
		return q, errors.New("--stdout and --stderr apply to the output of tasks: omit them with --https")
	}
	q = skepclient.LogsOptions{
		Of: given, Tail: o.tail, Follow: o.follow, Stdout: o.stdout, Stderr: o.stderr, HTTPS: o.https, WithHTTPS: o.request != "",
		Find: find, Regexp: o.grep != "" && !o.fixed, IgnoreCase: o.ignoreCase, Context: o.around,
	}
	q.Since, err = cmdutil.ParseTimestamp("--since", o.since, now)
	if err != nil {
		return q, err
	}
	q.Until, err = cmdutil.ParseTimestamp("--until", o.until, now)
	return q, err
}

// printLogs prints the lines that a manager sends.
func printLogs(ctx context.Context, a *cmdutil.App, d *client.Client, query skepclient.LogsOptions, o *logsFlags) error {
	missing, last := map[string]bool{}, ""
	for l, err := range skepclient.New(d).Logs(ctx, query) {
		_, notSent := errors.AsType[*url.Error](err)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case notSent:
			return cmdutil.Unreachable(d, err)
		case err != nil && o.follow && last != "":
			return cmdutil.Hint(err, "to continue, repeat the command with --since "+last)
		case err != nil && o.follow && deploy.Transient(err):
			return cmdutil.Hint(err, "to continue, repeat the command")
		case err != nil:
			return err
		case l.Error != "":
			return fmt.Errorf("read logs: %s", l.Error)
		case l.Notice != "":
			a.Infof("%s", l.Notice)
		case l.Note != "":
			missing[l.Node] = true
			if _, err := fmt.Fprintln(a.Err, l.Note); err != nil {
				return fmt.Errorf("print: %w", err)
			}
		case l.Stream != "":
			last = l.Time
			to := a.Out
			if l.Stream == "stderr" {
				to = a.Err
			}
			if _, err := cmdutil.Raw(to).Write(formatLine(l, a.JSON, o)); err != nil {
				return fmt.Errorf("print: %w", err)
			}
		}
	}
	if len(missing) > 0 && !o.follow {
		return fmt.Errorf("the lines of %s are missing", phrase.Plural(len(missing), "node"))
	}
	return ctx.Err()
}

// formatLine formats a log line for printing.
func formatLine(l skepclient.LogLine, asJSON bool, o *logsFlags) []byte {
	origin := l.Task + "@" + l.Node
	if asJSON {
		out := map[string]any{"time": l.Time, "task": origin, "stream": l.Stream, "line": l.Line}
		if request, ok := logs.ParseAccess(l.Line); ok && l.Stream == skepclient.AccessStream {
			out["request"] = request
		}
		if l.Context {
			out["beside"] = true
		}
		return cmdutil.JSONLine(out)
	}
	var b bytes.Buffer
	if o.timestamps {
		b.WriteString(l.Time + " ")
	}
	if !o.raw {
		b.WriteString(origin + " | ")
	}
	if l.Bytes != nil {
		b.Write(l.Bytes)
	} else {
		b.WriteString(l.Line)
	}
	b.WriteByte('\n')
	return b.Bytes()
}
