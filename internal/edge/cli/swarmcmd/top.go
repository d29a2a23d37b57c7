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

Containers that are not swarm tasks are listed without a reservation. Nodes that run Docker Engine report
no statistics.`,
		Example: `  skep top
  skep top shop_web
  skep top --node w1 --sort memory
  skep top --hour --no-stream
  skep --json top --stack shop`,
		Args: cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			if topOrders()[order] == nil {
				return fmt.Errorf("--sort %q must be cpu, memory, network or name", order)
			}
			query.Service = strings.Join(given, "")
			return top(c.Context(), a, query, order, once)
		},
	}
	c.Flags().StringVar(&query.Stack, "stack", "", "show only the services of this stack")
	c.Flags().StringVar(&query.Node, "node", "", "show only this node and its tasks")
	c.Flags().StringVar(&order, "sort", "cpu", "sort tasks by cpu, memory, network or name")
	c.Flags().BoolVar(&query.Hour, "hour", false, "also show CPU usage over the last hour; with --json, all statistics for that hour")
	c.Flags().BoolVar(&once, "no-stream", false, "print the statistics once")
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
	if len(silent) > 0 {
		a.Infof("\nWithout statistics:")
		for _, text := range silent {
			a.Infof("  - %s", text)
		}
	}
	return nil
}

// sparkline draws an hour as a sparkline with three minutes per character, scaled to most or, without it, to the highest
// value. A dot marks missing data.
func sparkline(hour []float32, most float64) string {
	const letters = 20
	var out strings.Builder
	heights := []rune("▁▂▃▄▅▆▇█")
	top := most
	for _, x := range hour {
		if most == 0 {
			top = max(top, float64(x))
		}
	}
	for part := range slices.Chunk(hour, max(len(hour)/letters, 1)) {
		sum, known := 0.0, 0
		for _, x := range part {
			if x >= 0 {
				sum, known = sum+float64(x), known+1
			}
		}
		switch {
		case known == 0:
			out.WriteRune('·')
		case top == 0:
			out.WriteRune(heights[0])
		default:
			out.WriteRune(heights[min(int(sum/float64(known)/top*float64(len(heights))), len(heights)-1)])
		}
	}
	return out.String()
}

// formatUsage formats usage, with the capacity or limit unless that is zero.
func formatUsage(f *skepv1.LoadFigures, used float32, most float64, text func(float64) string) string {
	out := "-"
	if f != nil && used >= 0 {
		out = text(float64(used))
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
