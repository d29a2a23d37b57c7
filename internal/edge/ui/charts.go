package ui

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/load"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/status/usagehistory"
)

const (
	// plotWidth and plotHeight are the units of a chart's SVG, and sparkPoints the number of points of a sparkline.
	plotWidth, plotHeight, sparkPoints = 120, 40, 30
	// leastCPU is the smallest scale of a CPU chart, so that an idle service does not look busy.
	leastCPU = 0.1
)

// chartGroup is a row of charts with one time axis and the same marks.
type chartGroup struct {
	Name   cell
	Charts []chart
	Marks  []chartMark
	// Span is the time at the left of the plots.
	Span string
}

// chart is the history of one figure.
type chart struct {
	// Value is the peak or the total, which Note explains.
	Name, Value string
	Note        cell
	// Top is the value at the top of the plot.
	Top string
	// Summary is a text alternative to the plot.
	Summary string
	// Line has the peaks, and Area the typical values. Gaps covers the steps without data.
	Line, Area, Gaps string
	// Reserved is the y coordinate of the reservation, or "".
	Reserved string
}

// chartMark shows when one kind of event has happened.
type chartMark struct{ Class, Path, Text string }

func tenths(n float64) float64 { return math.Round(10*n) / 10 }

func xOf(step float64, steps int) float64 { return tenths(plotWidth * step / float64(max(steps, 1))) }

func yOf(n, top float64) float64 { return tenths(1 + (plotHeight-2)*(1-min(n/top, 1))) }

// curve returns the SVG paths of the steps of a series, of the area below them, and of the gaps that unknown values leave.
func curve[F usagehistory.Figure](series []F, top float64) (line, area, gaps string) {
	var lines, areas, unknown strings.Builder
	for from := 0; from < len(series); {
		isKnown := series[from] >= 0
		to := from + 1
		for to < len(series) && (series[to] >= 0) == isKnown {
			to++
		}
		left, right := xOf(float64(from), len(series)), xOf(float64(to), len(series))
		if isKnown {
			run := stairs(series, from, to, top)
			lines.WriteString(run)
			fmt.Fprintf(&areas, "%sV%dH%gZ", run, plotHeight, left)
		} else {
			fmt.Fprintf(&unknown, "M%g 0H%gV%dH%gZ", left, right, plotHeight, left)
		}
		from = to
	}
	return lines.String(), areas.String(), unknown.String()
}

// stairs returns the SVG path of some known steps of a series.
func stairs[F usagehistory.Figure](series []F, from, to int, top float64) string {
	var path strings.Builder
	y := yOf(float64(series[from]), top)
	fmt.Fprintf(&path, "M%g %g", xOf(float64(from), len(series)), y)
	for step := from + 1; step < to; step++ {
		if next := yOf(float64(series[step]), top); next != y {
			fmt.Fprintf(&path, "H%gV%g", xOf(float64(step), len(series)), next)
			y = next
		}
	}
	fmt.Fprintf(&path, "H%g", xOf(float64(to), len(series)))
	return path.String()
}

// sparkline draws the peaks of the CPU usage in the known part of the last hour.
func sparkline(hour []float32) span {
	samples := hour[max(slices.IndexFunc(hour, func(x float32) bool { return x >= 0 }), 0):]
	var peaks []float64
	for part := range slices.Chunk(samples, max(len(samples)/sparkPoints, 1)) {
		peak, _ := usagehistory.Peak(part)
		peaks = append(peaks, peak)
	}
	highest, _ := usagehistory.Peak(peaks)
	path, _, _ := curve(peaks, max(highest, leastCPU))
	return span{Kind: "sparkline", Path: path, Title: fmt.Sprintf("Last %d min", max(60*len(samples)/load.Hour, 1))}
}

// scale says how a chart shows its values.
type scale struct {
	// least is the smallest top. Zero is no limit, and no reservation.
	least, limit, reserved float64
	format                 func(float64) string
}

// newChart draws the peaks of a figure as a line, above its typical values. It is scaled to the limit or to the peak.
func newChart[F usagehistory.Figure](h *skepv1.UsageHistory, name string, peaks, typical []F, s scale) chart {
	peak, step := usagehistory.Peak(peaks)
	top := 1.2 * max(peak, s.reserved, s.least)
	if s.limit > 0 {
		top = max(s.limit, peak)
	}
	c := chart{Name: name, Value: none().Text, Top: s.format(top), Summary: name + ": no data"}
	if peak >= 0 {
		c.Value = s.format(peak)
		c.Summary = name + ": the peak is " + c.Value
	}
	if peak > 0 {
		c.Note = cell{text("peak, near "), when(usagehistory.StepTime(h, step))}
	}
	if s.limit > 0 {
		c.Top = "limit " + s.format(s.limit)
	}
	if s.reserved > 0 {
		c.Top = s.format(s.reserved) + " reserved, " + c.Top
		c.Reserved = fmt.Sprint(yOf(s.reserved, top))
	}
	c.Line, _, c.Gaps = curve(peaks, top)
	_, c.Area, _ = curve(typical, top)
	return c
}

// usageCharts returns the charts of CPU, memory and network traffic.
func usageCharts(h *skepv1.UsageHistory, s *skepv1.UsageSeries) []chart {
	memory, traffic := s.GetPeakMemoryBytes(), s.GetPeakNetworkBytesPerSecond()
	return []chart{
		newChart(h, "CPU (peak and average)", s.GetPeakCpus(), s.GetAverageCpus(),
			scale{leastCPU, s.GetLimit().GetCpus(), s.GetReserved().GetCpus(), cpuText}),
		newChart(h, "Memory", memory, memory, scale{1 << 20, s.GetLimit().GetMemoryBytes(), s.GetReserved().GetMemoryBytes(), memoryText}),
		newChart(h, "Network", traffic, traffic, scale{least: 1000, format: rateText}),
	}
}

// routeCharts returns the charts of requests, errors and latency.
func routeCharts(h *skepv1.UsageHistory, r *skepv1.RouteSeries) []chart {
	counts := scale{least: 5, format: func(n float64) string { return fmt.Sprintf("%.0f", n) }}
	errors := newChart(h, "Errors (status 5xx)", r.GetErrors(), r.GetErrors(), counts)
	errors.Value = counts.format(usagehistory.Total(r.GetErrors()))
	errors.Note = cell{text("of " + counts.format(usagehistory.Total(r.GetRequests())))}
	errors.Summary = "Errors: " + errors.Value + " " + errors.Note[0].Text + " requests"
	if step := usagehistory.FirstError(r); step >= 0 {
		errors.Note = append(errors.Note, text(", since "), when(usagehistory.StepTime(h, step)))
	}
	requests := newChart(h, "Requests per minute", r.GetPeakRequestsPerMinute(), r.GetPeakRequestsPerMinute(), counts)
	latency := newChart(h, "Latency (slowest and p95)", r.GetSlowestSeconds(), r.GetP95Seconds(), scale{least: 0.01, format: secondsText})
	latency.Gaps = requests.Gaps // a step without requests has no latency, but nothing is missing
	return []chart{requests, errors, latency}
}

func secondsText(seconds float64) string {
	if seconds < 1 {
		return fmt.Sprintf("%.0f ms", 1000*seconds)
	}
	return fmt.Sprintf("%.1f s", seconds)
}

// marksOf returns the deployments of a service, or of all for "", and the starts and kills in a series.
func marksOf(h *skepv1.UsageHistory, service string, s *skepv1.UsageSeries) []chartMark {
	deployments := make([]uint32, h.GetSteps())
	for _, e := range h.GetEvents() {
		step := int(e.GetTime().AsTime().Sub(h.GetStart().AsTime()).Seconds()) / int(h.GetStepSeconds())
		isOfService := service == "" || service == e.GetService()
		if load.IsDeployment(e) && isOfService && step >= 0 && step < len(deployments) {
			deployments[step]++
		}
	}
	var marks []chartMark
	add := func(class, noun string, counts []uint32, top, bottom int) {
		var path strings.Builder
		for step, n := range counts {
			if n > 0 {
				fmt.Fprintf(&path, "M%g %dV%d", xOf(float64(step)+0.5, len(counts)), top, bottom)
			}
		}
		if path.Len() > 0 {
			marks = append(marks, chartMark{Class: class, Path: path.String(), Text: phrase.Plural(int(usagehistory.Total(counts)), noun)})
		}
	}
	const tick = plotHeight / 5
	add("deployed", "deployment", deployments, 0, plotHeight)
	add("started", "task start", s.GetStarts(), plotHeight-tick, plotHeight)
	add("killed", "out-of-memory kill", s.GetMemoryKills(), 0, tick)
	return marks
}
