package main

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
)

// headline is a row of docs/benchmarks.md, with the wording used there. A headline without a row is a heading.
type headline struct{ says, row string }

// Prefixes of the rows that compare an everyday operation with Docker Engine, and of those with the best possible ratio.
const everydayRow, floorRow = "everyday, ", "floor, "

func headlines() []headline {
	return []headline{
		{"Times as fast as Docker Engine 29", ""},
		{"`docker import` of an 85 MB tree", everydayRow + "import"},
		{"`docker load` of it", everydayRow + "load"},
		{"`docker pull` of it, from loopback", everydayRow + "pull"},
		{"`docker save` of it", everydayRow + "save"},
		{"`docker cp` of it", everydayRow + "cp"},
		{"`docker logs` of 500,000 lines", everydayRow + "logs"},
		{"`docker service logs`", everydayRow + "service logs"},
		{"200 MB through `docker exec`", everydayRow + "200 MB through exec"},
		{"`docker exec true`", everydayRow + "exec true"},
		{"`docker run --rm true`", everydayRow + "run --rm true"},
		{"A cached build", everydayRow + "cached build"},
		{"An uncached build", everydayRow + "uncached build"},
		{"DNS queries", everydayRow + "DNS queries"},
		{"200 health checks, by CPU time", everydayRow + "CPU for health checks"},
		{"The geometric mean of the above, without the builds", everydayMean},
		{"A release of `examples/shop`, beside Docker's swarm with a registry", "release of the shop"},
		{"60 tasks start", "start, rate to Docker Engine 29"},
		{"60 tasks are removed", "removal, rate to Docker Engine 29"},
		{"From a laptop, at 100 ms and 20 Mbit/s", ""},
		{"`skep deploy --wait` of ten unchanged services", commandRow + "deploy --wait"},
		{"`skep deploy --plan`", commandRow + "deploy --plan"},
		{"`skep exec`", commandRow + "exec ten_web true"},
		{"`skep ps`", commandRow + "ps ten"},
		{"`skep history`", commandRow + "history ten"},
		{"`skep volume ls`", commandRow + "volume ls"},
		{"`skep ls`", commandRow + "ls"},
		{"`skep status`", commandRow + "status"},
		{"`skep logs --tail`", commandRow + "logs --tail 10 ten"},
		{"A change of `examples/webapp` is built and delivered: times as fast as Docker", "webapp, delivery"},
		{"The same, until both replicas serve it", "webapp, release"},
		{"A new image of 300 MB", ""},
		{"From a registry: time for 8 nodes, to 1 node", "image from the registry, 8 nodes to 1"},
		{"The same: copies that the registry sends", "image from the registry, copies that it sends to 8 nodes"},
		{"The same: raft's write latency, to idle", "image from the registry, raft write to idle"},
		{"Loaded on the leader: time for 8 nodes, to 1 node", "image from the leader, 8 nodes to 1"},
		{"The same: raft's write latency, to idle", "image from the leader, raft write to idle"},
		{"Tasks and managers", ""},
		{"60 tasks start, to 60 containers by the OCI runtime alone", "start, rate to the OCI runtime alone"},
		{"The leader's process is killed: time to the next accepted write, 99th percentile", "leader killed to next write, p99"},
		{"The leader's machine is gone: the same", "leader's machine gone to next write, p99"},
		{"A worker is killed: time until its tasks run elsewhere, longest", "worker killed to replacement running, max"},
		{"300,000 tasks on 10,000 nodes: how many get running", "10000 nodes, 300000 tasks: tasks running"},
		{"The same: memory of the leader, at most", "10000 nodes, 300000 tasks: leader's memory at most"},
		{"Cost of a task among 10,000 nodes, to 1,000 nodes", "cost of a placement, most to fewest nodes"},
		{"An idle manager: private memory of all its processes", "idle manager, all processes, own memory"},
		{"The same with its share of file pages (PSS)", "idle manager, all processes, PSS"},
		{"An idle manager: CPU time of all its processes", "idle manager, all processes, CPU"},
		{"1,000 nodes get a new root certificate", "root rotation, 1000 nodes"},
		{"Encrypting the raft log, as a part of an accepted write", "sealing, part of an accepted write"},
		{"Networks", ""},
		{"Throughput between tasks on two nodes, to plain VXLAN", "traffic, task to task, two hosts: stream"},
		{"The same on an encrypted network, to WireGuard alone (both as processes)", "traffic, encrypted, two hosts: stream"},
		{
			"Connections to a published port whose task is on another node, to a bare entry node",
			"connections, published port, task elsewhere, to the floor",
		},
		{"Connections in a closed network of 1,000 services, to the same network when it is open", "policies, two hosts: connections per second"},
		{
			"A change of one endpoint is in the kernels of 50 nodes, 99th percentile",
			"endpoint change through the leader, 50 nodes: the last node, p99",
		},
	}
}

// readRows returns the rows of a comma-separated list of result files.
func readRows(files string) ([]row, error) {
	var rows []row
	for file := range strings.SplitSeq(files, ",") {
		data, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		var more []row
		if err := json.Unmarshal(data, &more); err != nil {
			return nil, fmt.Errorf("read %s: %w", file, err)
		}
		rows = append(rows, more...)
	}
	return rows, nil
}

// printResults prints result files.
func printResults(files string, write func(io.Writer, []row) error) error {
	rows, err := readRows(files)
	if err != nil {
		return err
	}
	return write(os.Stdout, rows)
}

// printHeadlines writes the headline figures among rows as a Markdown table.
func printHeadlines(w io.Writer, rows []row) error {
	find := func(name string) int { return slices.IndexFunc(rows, func(r row) bool { return r.Name == name }) }
	cells := [][]string{{"what", "measured", "aim", "limit"}}
	for _, h := range headlines() {
		if h.row == "" {
			cells = append(cells, []string{"**" + h.says + "**", "", "", ""})
			continue
		}
		i := find(h.row)
		if i < 0 {
			return fmt.Errorf("the results have no row %q", h.row)
		}
		unit, _, _ := strings.Cut(rows[i].Unit, " ") // the headline names the ratio's baseline
		if rows[i].Unit == "% of a core" || rows[i].Unit == "round trips" {
			unit = rows[i].Unit
		}
		limit := ""
		if floor := find(floorRow + strings.TrimPrefix(h.row, everydayRow)); floor >= 0 {
			limit = number(rows[floor].Value) + " " + unit
		}
		cells = append(cells, []string{h.says, number(rows[i].Value) + " " + unit, rows[i].Wanted, limit})
	}
	return markdown(w, cells)
}

const everydayMean = "geometric mean of the everyday operations"

// addEverydayMean adds the geometric mean of the everyday ratios without the builds, if there are several.
func (b *bench) addEverydayMean() {
	var logs, n float64
	for _, r := range b.rows {
		if strings.HasPrefix(r.Name, everydayRow) && !isBuild(r.Name) {
			logs, n = logs+math.Log(r.Value), n+1
		}
	}
	if n > 1 {
		b.add(row{everydayMean, math.Exp(logs / n), "x", fmt.Sprintf("of %.0f ratios", n), ">= 3"})
	}
}

// printTable writes all rows as a Markdown table.
func printTable(w io.Writer, rows []row) error {
	cells := [][]string{{"measure", "value", "unit", "aim", "detail"}}
	for _, r := range rows {
		cells = append(cells, []string{r.Name, number(r.Value), r.Unit, r.Wanted, r.Detail})
	}
	return markdown(w, cells)
}

// markdown writes a table whose first row is the header.
func markdown(w io.Writer, cells [][]string) error {
	var b strings.Builder
	for i, line := range cells {
		b.WriteString("| " + strings.Join(line, " | ") + " |\n")
		if i == 0 {
			b.WriteString(strings.Repeat("|---", len(line)) + "|\n")
		}
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// number writes three significant digits without an exponent.
func number(v float64) string {
	rounded, err := strconv.ParseFloat(strconv.FormatFloat(v, 'g', 3, 64), 64)
	if err != nil {
		return fmt.Sprint(v)
	}
	return strconv.FormatFloat(rounded, 'f', -1, 64)
}
