package swarmcmd

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// topInterval is the refresh interval. Nodes sample every ten seconds, unsynchronized.
const topInterval = 5 * time.Second

// topOrders are the sort keys for tasks: numbers descending, names ascending.
func topOrders() map[string]func(a, b *skepv1.TaskLoad) int {
	by := func(of func(*skepv1.LoadFigures) float32) func(a, b *skepv1.TaskLoad) int {
		return func(a, b *skepv1.TaskLoad) int { return cmp.Compare(of(b.GetUsed()), of(a.GetUsed())) }
	}
	return map[string]func(a, b *skepv1.TaskLoad) int{
		"cpu":    by((*skepv1.LoadFigures).GetCpus),
		"memory": by((*skepv1.LoadFigures).GetMemoryBytes),
		"network": by(func(f *skepv1.LoadFigures) float32 {
			return f.GetReceivedBytesPerSecond() + f.GetSentBytesPerSecond()
		}),
		"name": func(a, b *skepv1.TaskLoad) int { return strings.Compare(a.GetName(), b.GetName()) },
	}
}

func topCommand(a *cmdutil.App) *cobra.Command {
	var (
		query skepclient.LoadOptions
		past  skepclient.UsageHistoryOptions
		order string
		once  bool
	)
	c := &cobra.Command{
		Use:   "top [SERVICE]",
		Short: "Show the resource usage of nodes and tasks",
		Long: `Show the CPU, memory and network usage of nodes and tasks, with their reservations and limits. CPUS 0.5
means that half a CPU is busy. All values are ten-second averages; memory excludes reclaimable file
cache.

On a terminal, the display refreshes until you press Ctrl-C. Otherwise, and with --no-stream, the
statistics are printed once.

With --since, show the past instead: the peaks of each node and replica, how often a replica has started
or lost a process for lack of memory, the requests, errors (status 5xx) and latency of each HTTPS route,
and the deployments and failures of that time. Nodes keep seven days. A dot in a graph means no data.

Containers that are not swarm tasks are listed without a reservation. Nodes that run Docker Engine report
no statistics.`,
		Example: `  skep top
  skep top shop_web
  skep top --node w1 --sort memory
  skep top --since 12h
  skep top shop_web --since 8h --until 6h
  skep --json top --stack shop`,
		Args: cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			if topOrders()[order] == nil {
				return fmt.Errorf("--sort %q must be cpu, memory, network or name", order)
			}
			query.Service = strings.Join(given, "")
			if past.Since != "" || past.Until != "" {
				past.Service, past.Stack, past.Node = query.Service, query.Stack, query.Node
				return showHistory(c.Context(), a, past, order)
			}
			return top(c.Context(), a, query, order, once)
		},
	}
	c.Flags().StringVar(&query.Stack, "stack", "", "show only the services of this stack")
	c.Flags().StringVar(&query.Node, "node", "", "show only this node and its tasks")
	c.Flags().StringVar(&order, "sort", "cpu", "sort tasks by cpu, memory, network or name")
	c.Flags().BoolVar(&query.Hour, "hour", false, "also show CPU usage over the last hour; with --json, all statistics for that hour")
	c.Flags().BoolVar(&once, "no-stream", false, "print the statistics once")
	c.Flags().StringVar(&past.Since, "since", "", "show the history after this time (2006-01-02T15:04:05Z), or of this duration (12h, 7d)")
	c.Flags().StringVar(&past.Until, "until", "", "show the history before this time, or older than this duration")
	c.MarkFlagsMutuallyExclusive("hour", "since")
	c.MarkFlagsMutuallyExclusive("hour", "until")
	return c
}

func top(ctx context.Context, a *cmdutil.App, query skepclient.LoadOptions, order string, once bool) error {
	screen := a.Live()
	var lines []string // what is on the screen
	for {
		answer, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).Load, query))
		if err != nil && ctx.Err() == nil && len(lines) > 0 { // managers change
			screen.Show(append(slices.Clone(lines), "These statistics are stale: "+strings.ReplaceAll(err.Error(), "\n", " ")))
			if err := backoff.Sleep(ctx, topInterval); err != nil {
				return err
			}
			continue
		}
		if err != nil {
			return err
		}
		if a.JSON {
			return a.PrintResponse(answer, nil)
		}
		slices.SortStableFunc(answer.GetTasks(), topOrders()[order])
		if once || screen.Width == 0 {
			return printTop(a, answer)
		}
		var text bytes.Buffer
		page := *a
		page.Out = &text
		if err := printTop(&page, answer); err != nil {
			return err
		}
		lines = strings.Split(strings.TrimSuffix(text.String(), "\n"), "\n")
		if room := cmdutil.TerminalHeight(a.Out) - 2; len(lines) > room && room > 0 {
			lines = append(lines[:room], fmt.Sprintf("… and %d more lines: --no-stream prints all", len(lines)-room))
		}
		screen.Show(lines)
		if err := backoff.Sleep(ctx, topInterval); err != nil {
			return err
		}
	}
}

func printTop(a *cmdutil.App, answer *skepv1.LoadResponse) error {
	header := []string{"CPUS", "RESERVED", "MEMORY", "RESERVED", "RECEIVES", "SENDS"}
	hour := slices.ContainsFunc(answer.GetNodes(), func(n *skepv1.NodeLoad) bool { return n.GetHour() != nil })
	if hour {
		header = append(header, "CPUS, LAST HOUR")
	}
	figures := func(used *skepv1.LoadFigures, most, reserved *skepv1.LoadAmounts, past *skepv1.LoadHour) []string {
		row := []string{
			formatUsage(used, used.GetCpus(), most.GetCpus(), cpuText), formatOrDash(reserved.GetCpus(), cpuText),
			formatUsage(used, used.GetMemoryBytes(), most.GetMemoryBytes(), units.BytesSize),
			formatOrDash(reserved.GetMemoryBytes(), units.BytesSize),
			formatUsage(used, used.GetReceivedBytesPerSecond(), 0, rate), formatUsage(used, used.GetSentBytesPerSecond(), 0, rate),
		}
		if hour {
			row = append(row, sparkline(past.GetCpus(), most.GetCpus()))
		}
		return row
	}
	var rows [][]string
	var silent []string
	for _, n := range answer.GetNodes() {
		if n.GetError() != "" {
			silent = append(silent, n.GetError())
			continue
		}
		rows = append(rows, append([]string{n.GetName()}, figures(n.GetUsed(), n.GetHas(), n.GetReserved(), n.GetHour())...))
	}
	if len(rows) > 0 {
		if err := a.Table(append([]string{"NODE"}, header...), rows); err != nil {
			return err
		}
	}
	rows = nil
	for _, t := range answer.GetTasks() {
		rows = append(rows, append([]string{t.GetName(), t.GetNode()}, figures(t.GetUsed(), t.GetLimit(), t.GetReserved(), t.GetHour())...))
	}
	if len(rows) > 0 {
		a.Infof("")
		if err := a.Table(append([]string{"TASK", "NODE"}, header...), rows); err != nil {
			return err
		}
	}
	printSilentNodes(a, silent)
	return nil
}

func printSilentNodes(a *cmdutil.App, reasons []string) {
	if len(reasons) > 0 {
		a.Infof("\nWithout statistics:")
	}
	for _, text := range reasons {
		a.Infof("  - %s", text)
	}
}

// formatUsage formats one of the figures f, which may be missing.
func formatUsage(f *skepv1.LoadFigures, used float32, most float64, text func(float64) string) string {
	if f == nil {
		used = -1
	}
	return formatAmount(float64(used), most, text)
}

// formatAmount formats usage, which is unknown if it is negative, with the capacity or limit unless that is zero.
func formatAmount(used, most float64, text func(float64) string) string {
	out := "-"
	if used >= 0 {
		out = text(used)
	}
	if most > 0 {
		out += " / " + text(most)
	}
	return out
}

func formatOrDash(n float64, text func(float64) string) string {
	if n == 0 {
		return "-"
	}
	return text(n)
}

func cpuText(n float64) string {
	return strings.TrimSuffix(strings.TrimSuffix(fmt.Sprintf("%.2f", n), "0"), ".0")
}

func rate(n float64) string { return units.HumanSizeWithPrecision(n, 3) + "/s" }
