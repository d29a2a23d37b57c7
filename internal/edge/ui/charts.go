package ui

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/load"
)

const (
	// plotWidth and plotHeight are the units of a chart's SVG, and sparkPoints the number of points of a sparkline.
	plotWidth, plotHeight, sparkPoints = 120, 40, 30
	// perMinute is the number of samples in a minute.
	perMinute = load.Hour / 60
	// leastCPU is the smallest scale of a CPU chart, so that an idle service does not look busy.
	leastCPU = 0.1
)

// chart is the recent history of one figure.
type chart struct {
	Name, Now, Note string
	// Top is the value at the top of the plot, and Span the time at its left.
	Top, Span string
	// Summary is a text alternative to the plot.
	Summary    string
	Area, Line string
	// Reserved is the y coordinate of the reservation, or "".
	Reserved string
}

// recent returns the last 5, 15 or 60 minutes of an hour: the shortest that has all known samples.
func recent(hour []float32) []float32 {
	known := len(hour) - max(slices.IndexFunc(hour, func(x float32) bool { return x >= 0 }), 0)
	for _, minutes := range []int{5, 15} {
		if known <= minutes*perMinute {
			return hour[max(len(hour)-minutes*perMinute, 0):]
		}
	}
	return hour
}

// mean returns that of the known samples, -1 without any.
func mean(list []float32) float64 {
	sum, n := 0.0, 0
	for _, x := range list {
		if x >= 0 {
			sum, n = sum+float64(x), n+1
		}
	}
	if n == 0 {
		return -1
	}
	return sum / float64(n)
}

func highest(list []float32) float64 { return float64(slices.Max(append([]float32{0}, list...))) }

func height(n, top float64) float64 { return math.Round(10*(1+(plotHeight-2)*(1-min(n/top, 1)))) / 10 }

// curve returns the SVG paths of the line through some samples and of the area below it. Unknown samples leave gaps.
func curve(samples []float32, points int, top float64) (line, area string) {
	parts := slices.Collect(slices.Chunk(samples, max(len(samples)/points, 1)))
	var lines, areas, run strings.Builder
	var from float64
	for i, part := range append(parts, nil) {
		left, right := math.Round(float64(10*plotWidth*i)/float64(max(len(parts), 1)))/10, 0.0
		if i < len(parts) {
			right = math.Round(float64(10*plotWidth*(i+1))/float64(len(parts))) / 10
		}
		switch n := mean(part); {
		case n >= 0 && run.Len() == 0:
			from = left
			fmt.Fprintf(&run, "M%g %gH%g", left, height(n, top), right)
		case n >= 0:
			fmt.Fprintf(&run, "L%g %g", right, height(n, top))
		case run.Len() > 0:
			lines.WriteString(run.String())
			fmt.Fprintf(&areas, "%sV%dH%gZ", run.String(), plotHeight, from)
			run.Reset()
		}
	}
	return lines.String(), areas.String()
}

// sparkline draws the recent CPU usage.
func sparkline(hour []float32) span {
	samples := hour[max(slices.IndexFunc(hour, func(x float32) bool { return x >= 0 }), 0):]
	path, _ := curve(samples, sparkPoints, max(highest(samples), leastCPU))
	return span{Kind: "sparkline", Path: path, Title: fmt.Sprintf("Last %d min", max(len(samples)/perMinute, 1))}
}

// newChart draws the recent samples of a figure. It is scaled to the limit, or without one to the highest value.
func newChart(name string, samples []float32, least, limit, reserved float64, format func(float64) string) chart {
	top := cmp.Or(limit, 1.2*max(highest(samples), reserved, least))
	c := chart{Name: name, Now: none().Text, Top: format(top), Span: fmt.Sprintf("%d min ago", len(samples)/perMinute)}
	if len(samples) > 0 {
		c.Now = figure(samples[len(samples)-1], format).Text
	}
	if limit > 0 {
		c.Note = "of " + format(limit)
	}
	if reserved > 0 {
		c.Note = strings.TrimPrefix(c.Note+", "+format(reserved)+" reserved", ", ")
		c.Reserved = fmt.Sprint(height(reserved, top))
	}
	c.Summary = fmt.Sprintf("%s in the last %d minutes: average %s, highest %s", name, len(samples)/perMinute,
		figure(float32(mean(samples)), format).Text, format(highest(samples)))
	c.Line, c.Area = curve(samples, plotWidth, top)
	return c
}

// charts returns those of CPU, memory and network traffic. They have at least window samples, so that the charts of a page
// can share one time axis.
func charts(hour *skepv1.LoadHour, limit, reserved *skepv1.LoadAmounts, window int) []chart {
	window = max(window, len(recent(hour.GetMemoryBytes())))
	last := func(samples []float32) []float32 { return samples[max(len(samples)-window, 0):] }
	traffic, sent := slices.Clone(hour.GetReceivedBytesPerSecond()), hour.GetSentBytesPerSecond()
	for i := range min(len(traffic), len(sent)) {
		if traffic[i] >= 0 && sent[i] >= 0 {
			traffic[i] += sent[i]
		}
	}
	return []chart{
		newChart("CPU", last(hour.GetCpus()), leastCPU, limit.GetCpus(), reserved.GetCpus(), cpuText),
		newChart("Memory", last(hour.GetMemoryBytes()), 1<<20, limit.GetMemoryBytes(), reserved.GetMemoryBytes(), memoryText),
		newChart("Network", last(traffic), 1000, 0, 0, rateText),
	}
}

// chartsCard shows charts, or why there are none.
func (u usage) chartsCard(list []chart) section {
	out := card("usage-card", "Resource usage", block{ID: "charts", Template: "charts", Data: list})
	if e, is := u.missing("the resource usage"); is {
		out.Blocks = []block{e.block("no-charts")}
	} else if len(list) == 0 {
		out.Blocks = nil
	}
	if failures := u.failures(); len(failures) > 0 {
		out.Blocks = append(out.Blocks, footnotes("usage-failures", "Data is missing: ", failures))
	}
	return out
}

func (u usage) serviceCharts(name string) section {
	for _, s := range u.Value.GetServices() {
		if s.GetName() == name && highest(s.GetHour().GetMemoryBytes()) > 0 {
			out := u.chartsCard(charts(s.GetHour(), s.GetLimit(), s.GetReserved(), 0))
			out.More = link("By task", address("load", "service", name))
			return out
		}
	}
	return u.chartsCard(nil)
}

func (u usage) nodeCharts(id string) section {
	n := u.ofNode(id)
	if n.GetHour() == nil {
		return u.chartsCard(nil)
	}
	out := u.chartsCard(charts(n.GetHour(), n.GetHas(), n.GetReserved(), 0))
	out.More = link("By task", address("load", "node", n.GetName()))
	return out
}

// chartsPerPage is the number of nodes or tasks whose charts a page shows.
const chartsPerPage = 20

// usagePage charts each node, or each task of a service or a node.
func usagePage(v *view) []section {
	q := load.Query{Service: v.query.Get("service"), Node: v.query.Get("node"), Hour: true}
	q.NodesOnly = q.Service == "" && q.Node == ""
	type subject struct {
		name            string
		hour            *skepv1.LoadHour
		limit, reserved *skepv1.LoadAmounts
	}
	var list []subject
	head, used := notices("actions"), v.fetchUsage(q, v.everyNode())
	if q.NodesOnly {
		head = v.nodeTabs("load")
		for _, n := range used.Value.GetNodes() {
			if n.GetHour() != nil {
				list = append(list, subject{n.GetName(), n.GetHour(), n.GetHas(), n.GetReserved()})
			}
		}
	}
	for _, t := range used.Value.GetTasks() {
		list = append(list, subject{t.GetName() + " on " + t.GetNode(), t.GetHour(), t.GetLimit(), t.GetReserved()})
	}
	slices.SortStableFunc(list, func(a, b subject) int { return strings.Compare(a.name, b.name) })
	list, pager := pagedBy(v, "page", list, chartsPerPage)
	all := section{ID: "all-charts", Plain: true}
	window := 0
	for _, s := range list {
		window = max(window, len(recent(s.hour.GetMemoryBytes())))
	}
	for i, s := range list {
		data := struct {
			Name   string
			Charts []chart
		}{s.name, charts(s.hour, s.limit, s.reserved, window)}
		all.Blocks = append(all.Blocks, block{ID: fmt.Sprint("charts-", i), Template: "namedcharts", Data: data})
	}
	all.Blocks = append(all.Blocks, block{ID: "chart-pager", Template: "pager", Data: pager})
	rest := used.chartsCard(nil)
	if rest.Title = ""; len(list) == 0 && len(rest.Blocks) == 0 {
		rest.Blocks = []block{nothing("No tasks are running", "").block("no-charts")}
	}
	return []section{head, all, rest}
}
