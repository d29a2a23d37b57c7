package swarmcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/status/usagehistory"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

const (
	// stepLayout is the format of the beginning of a step.
	stepLayout = "Jan 2 15:04"
	// historyEvents is the number of events below a history.
	historyEvents = 20
	// leastCPUs is the smallest scale of a CPU sparkline, so that an idle replica does not look busy.
	leastCPUs = 0.1
)

// showHistory implements `skep top --since`.
func showHistory(ctx context.Context, a *cmdutil.App, o skepclient.UsageHistoryOptions, order string) error {
	var err error
	now := time.Now()
	o.Since, err = cmdutil.ParseTimestamp("--since", o.Since, now)
	if err != nil {
		return err
	}
	o.Until, err = cmdutil.ParseTimestamp("--until", o.Until, now)
	if err != nil {
		return err
	}
	return cmdutil.Show(ctx, a, cmdutil.With((*skepclient.Client).UsageHistory, o), func(h *skepv1.UsageHistory) error {
		sortReplicas(h.GetReplicas(), order)
		return printHistory(a, h)
	})
}

// sortReplicas sorts replicas by a peak. They come sorted by name.
func sortReplicas(replicas []*skepv1.UsageSeries, order string) {
	series := map[string]func(*skepv1.UsageSeries) []float32{
		"cpu":     (*skepv1.UsageSeries).GetPeakCpus,
		"memory":  (*skepv1.UsageSeries).GetPeakMemoryBytes,
		"network": (*skepv1.UsageSeries).GetPeakNetworkBytesPerSecond,
	}[order]
	if series == nil {
		return
	}
	slices.SortStableFunc(replicas, func(a, b *skepv1.UsageSeries) int {
		peakA, _ := usagehistory.Peak(series(a))
		peakB, _ := usagehistory.Peak(series(b))
		return cmp.Compare(peakB, peakA)
	})
}

func printHistory(a *cmdutil.App, h *skepv1.UsageHistory) error {
	a.Infof("From %s to %s, in steps of %d min", stepTime(h, 0), stepTime(h, int(h.GetSteps())), h.GetStepSeconds()/60)
	var nodes, replicas, routes [][]string
	var silent []string
	for _, n := range h.GetNodes() {
		nodes = append(nodes, append([]string{n.GetName()}, usageCells(h, n)...))
		if n.GetError() != "" {
			silent = append(silent, n.GetError())
		}
	}
	for _, r := range h.GetReplicas() {
		counts := []string{countOf(r.GetStarts()), countOf(r.GetMemoryKills())}
		if r.GetError() != "" { // they are only those of the nodes that have answered
			counts = []string{counts[0] + "?", counts[1] + "?"}
		}
		replicas = append(replicas, slices.Concat([]string{r.GetName(), strings.Join(r.GetNodes(), ",")}, usageCells(h, r), counts))
	}
	for _, r := range h.GetRoutes() {
		routes = append(routes, routeCells(h, r))
	}
	usage := []string{"CPUS", "PEAK", "MEMORY", "PEAK", "AT"}
	for _, table := range []struct {
		header []string
		rows   [][]string
	}{
		{append([]string{"NODE"}, usage...), nodes},
		{slices.Concat([]string{"REPLICA", "NODE"}, usage, []string{"STARTS", "OOM KILLS"}), replicas},
		{[]string{"ROUTE", "SERVICE", "REQUESTS", "TOTAL", "ERRORS", "TOTAL", "SINCE", "P95", "SLOWEST"}, routes},
	} {
		if len(table.rows) == 0 {
			continue
		}
		a.Infof("")
		if err := a.Table(table.header, table.rows); err != nil {
			return err
		}
	}
	if err := printHistoryEvents(a, h.GetEvents()); err != nil {
		return err
	}
	printSilentNodes(a, silent)
	return nil
}

func stepTime(h *skepv1.UsageHistory, step int) string {
	return usagehistory.StepTime(h, step).Local().Format(stepLayout)
}

func countOf[F usagehistory.Figure](series []F) string {
	return fmt.Sprintf("%.0f", usagehistory.Total(series))
}

// usageCells returns the sparklines and peaks of CPU and memory, and the time of the latter.
func usageCells(h *skepv1.UsageHistory, s *skepv1.UsageSeries) []string {
	cpus, _ := usagehistory.Peak(s.GetPeakCpus())
	memory, step := usagehistory.Peak(s.GetPeakMemoryBytes())
	at := "-"
	if memory >= 0 {
		at = stepTime(h, step)
	}
	return []string{
		sparkline(s.GetPeakCpus(), max(cpus, leastCPUs)), formatAmount(cpus, s.GetLimit().GetCpus(), cpuText),
		sparkline(s.GetPeakMemoryBytes(), 0), formatAmount(memory, s.GetLimit().GetMemoryBytes(), units.BytesSize), at,
	}
}

func routeCells(h *skepv1.UsageHistory, r *skepv1.RouteSeries) []string {
	since := "-"
	if step := usagehistory.FirstError(r); step >= 0 {
		since = stepTime(h, step)
	}
	slowest, _ := usagehistory.Peak(r.GetSlowestSeconds())
	return []string{
		r.GetName(), r.GetService(), sparkline(r.GetPeakRequestsPerMinute(), 0), countOf(r.GetRequests()),
		sparkline(r.GetErrors(), 0), countOf(r.GetErrors()), since, secondsText(float64(r.GetPeriodP95Seconds())), secondsText(slowest),
	}
}

func secondsText(seconds float64) string {
	if seconds < 1 {
		return fmt.Sprintf("%.0fms", 1000*seconds)
	}
	return fmt.Sprintf("%.1fs", seconds)
}

func printHistoryEvents(a *cmdutil.App, events []*skepv1.Event) error {
	if len(events) == 0 {
		return nil
	}
	a.Infof("")
	if len(events) > historyEvents {
		a.Infof("The last %d of %d events; `skep events --since` prints all:", historyEvents, len(events))
		events = events[len(events)-historyEvents:]
	}
	for _, e := range events {
		if err := printEvent(a, e); err != nil {
			return err
		}
	}
	return nil
}
