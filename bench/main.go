package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"
)

// row is one line of the table.
type row struct {
	Name   string  `json:"name"`
	Value  float64 `json:"value"`
	Unit   string  `json:"unit"`
	Detail string  `json:"detail"`
	// Wanted is the target, as text.
	Wanted string `json:"wanted"`
}

// bench is one run of the program.
type bench struct {
	bin string
	// against holds another version's binaries; may be empty.
	against string
	work    string
	pairs   int
	rounds  int
	// nodes are the numbers of simulated nodes, separated by commas.
	nodes string
	// tasks is how many tasks scale starts on them; 0 is 30 for each node of the largest swarm.
	tasks int
	// paths selects the paths that connections measures by substrings of their names, separated by semicolons.
	paths string
	// operations selects what everyday measures by name, separated by commas; empty is everything.
	operations string
	// rotating is the number of nodes in the root rotation.
	rotating string
	rows     []row
	// started counts engines; each has a directory of its own.
	started int
	// engines are measured alternately by start.
	engines []string
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	b := &bench{}
	only := flag.String("only", "", "comma-separated parts to run (default all)")
	flag.StringVar(&b.bin, "bin", "bin", "directory of the built binaries")
	flag.StringVar(&b.against, "against", "",
		"directory of another version's binaries, which idle, start, everyday, dns, health, leader, scale, reads and commands measure too")
	flag.IntVar(&b.pairs, "pairs", 7, "pairs of Skep and Docker Engine runs")
	flag.IntVar(&b.rounds, "rounds", 20, "rounds of killing the leader; a fifth as many for workers")
	engines := flag.String("engines", "skep,docker,runtime,containerd,memory",
		"what start measures: skep, userns (Skep with user namespaces), memory (Skep on a tmpfs), docker, "+
			"containerd (with its own client), runtime (crun alone); without docker, everyday, dns and health omit it too")
	flag.StringVar(&b.nodes, "nodes", "1000,10000", "numbers of simulated nodes that scale runs with")
	flag.IntVar(&b.tasks, "tasks", 0, "number of tasks that scale starts, in services of 2,000; 0 is 30 for each node of the largest swarm")
	flag.StringVar(&b.paths, "ways", "task elsewhere;bare", "which ways connections measures: parts of their names, separated by semicolons")
	flag.StringVar(&b.operations, "operations", "", `comma-separated operations that everyday measures, as in "pull,exec true" (default all)`)
	flag.StringVar(&b.rotating, "rotating", "5,100,1000", "numbers of simulated nodes that ca rotates the root with")
	manage := flag.String("scale-manager", "", "for scale itself: be the manager whose files lie in this directory")
	out := flag.String("out", "bench/results", "directory for the results")
	profile := flag.String("profile", "",
		"file for a CPU profile of this process; the scale manager writes FILE.manager and FILE.manager.heap")
	show := flag.String("table", "", "print all rows of this file of results, and measure nothing")
	showHeadlines := flag.String("headlines", "",
		"print the table of docs/benchmarks.md from these files of results, the newest first, and measure nothing")
	flag.Parse()
	switch {
	case *show != "":
		return printResults(*show, printTable)
	case *showHeadlines != "":
		return printResults(*showHeadlines, printHeadlines)
	}
	if *manage != "" {
		return runScaleManager(ctx, *manage, *profile)
	}
	end, err := startProfile(*profile)
	if err != nil {
		return err
	}
	defer end()
	b.engines = strings.Split(*engines, ",")
	b.bin, err = filepath.Abs(b.bin)
	if err != nil {
		return err
	}
	b.work, err = os.MkdirTemp("", "skb")
	if err != nil {
		return err
	}
	if err := os.Chmod(b.work, 0o711); err != nil { // root in a user namespace must reach the exec roots
		return err
	}
	keepApart(b.work)
	type part struct {
		name string
		run  func(context.Context) error
	}
	parts := []part{
		{"idle", b.idle},
		{"unlock", b.unlock},
		{"seal", b.seal},
		{"start", b.start},
		{"everyday", b.everyday},
		{"dns", b.queries},
		{"health", b.health},
		{"leader", b.leader},
		{"worker", b.worker},
		{"scale", b.scale},
		{"network", b.network},
		{"connections", b.connections},
		{"netchange", b.netchange},
		{"endpoints", b.tenThousand},
		{"fanout", b.fanOut},
		{"fanleader", b.fanLeader},
		{"encryption", b.encryption},
		{"policies", b.policies},
		{"ca", b.authority},
		{"reads", b.reads},
		{"distribution", b.distribution},
		{"release", b.release},
		{"commands", b.commands},
		{"webapp", b.webapp},
	}
	for name := range strings.SplitSeq(*only, ",") {
		if name != "" && !slices.ContainsFunc(parts, func(p part) bool { return p.name == name }) {
			return fmt.Errorf("-only: there is no part %q: see `go doc ./bench`", name)
		}
	}
	yard := newYardstick()
	yard.measure(ctx)
	var failed []error
	for _, p := range parts {
		if *only != "" && !slices.Contains(strings.Split(*only, ","), p.name) {
			continue
		}
		fmt.Fprintf(os.Stderr, "== %s\n", p.name)
		begin := time.Now()
		if err := p.run(ctx); err != nil { // the other parts' figures are still useful
			failed = append(failed, fmt.Errorf("%s: %w", p.name, err))
		}
		fmt.Fprintf(os.Stderr, "   %s took %.0f s\n", p.name, time.Since(begin).Seconds())
		yard.measure(ctx)
	}
	b.addEverydayMean()
	b.rows = append(b.rows, yard.rows()...)
	b.print()
	if len(failed) > 0 {
		fmt.Fprintln(os.Stderr, "the logs of the daemons stay in", b.work)
	} else {
		_ = os.RemoveAll(b.work) // a temporary directory
	}
	return errors.Join(append(failed, b.save(*out))...)
}

// startProfile starts a CPU profile of this process. Without a file it does nothing.
func startProfile(file string) (end func(), err error) {
	if file == "" {
		return func() {}, nil
	}
	f, err := os.Create(file)
	if err != nil {
		return nil, err
	}
	if err := pprof.StartCPUProfile(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return func() { pprof.StopCPUProfile(); _ = f.Close() }, nil
}

func (b *bench) add(r row) { b.rows = append(b.rows, r) }

func (b *bench) print() {
	w := tabwriter.NewWriter(os.Stdout, 0, 4, 2, ' ', 0)
	fmt.Fprintln(w, "measure\tvalue\tunit\twanted\tdetail")
	for _, r := range b.rows {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", r.Name, number(r.Value), r.Unit, r.Wanted, r.Detail)
	}
	_ = w.Flush()
}

func (b *bench) save(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	data, err := json.MarshalIndent(b.rows, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, time.Now().UTC().Format("20060102-150405")+".json"), append(data, '\n'), 0o644)
}

// quantile returns the q-quantile of values (nearest rank).
func quantile(values []float64, q float64) float64 {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	return sorted[min(len(sorted)-1, int(q*float64(len(sorted))))]
}

// spread describes values for the detail column.
func spread(values []float64) string {
	return fmt.Sprintf("n=%d min %.3g median %.3g max %.3g", len(values), slices.Min(values), quantile(values, 0.5), slices.Max(values))
}
