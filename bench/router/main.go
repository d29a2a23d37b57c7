// Command router compares skep-router with the Traefik, Caddy and nginx that are in PATH. It needs root and the program
// from `make build`, and runs in a network namespace of its own. docs/understand/router.md describes the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/memory"
)

// bench is one run of the program.
type bench struct {
	bin, work string
	// baseline is the directory of another skep-router, or empty.
	baseline string
	only     []string
	rounds   int
	turn     time.Duration
	// websockets is the number to open; 0 skips the measurements of memory.
	websockets int
	peerLogs   bool
	// figures selects the rates and latencies whose names contain it.
	figures string
	// proxyCPU runs the proxies, and otherCPUs the clients and the backend.
	proxyCPU, otherCPUs unix.CPUSet
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	b := new(bench)
	flag.StringVar(&b.bin, "bin", "bin", "directory of the built programs")
	only := flag.String("only", "skep,traefik,caddy,nginx",
		"comma-separated proxies to measure; skep-auth adds forward authentication, and bare is a net/http server that forwards nothing")
	flag.StringVar(&b.baseline, "baseline", "", "directory of another build of skep-router to compare with")
	port := flag.Uint("port", skepPort, "for the program itself: the daemon's HTTPS port")
	flag.IntVar(&b.rounds, "rounds", 9, "number of turns that each proxy gets for each figure")
	flag.DurationVar(&b.turn, "turn", time.Second, "length of a turn")
	flag.IntVar(&b.websockets, "websockets", 10_000, "number of websockets; 0 skips the measurements of memory")
	flag.BoolVar(&b.peerLogs, "peer-logs", true, "make the other proxies write access logs, as Skep always does")
	flag.StringVar(&b.figures, "figures", "", "measure only the rates and latencies whose names contain this text, such as HTTP")
	role := flag.String("role", "", "for the program itself: clients, backend, bare or daemon")
	flag.StringVar(&b.work, "work", "", "for the program itself: the directory of its files")
	flag.Parse()
	b.only = strings.Split(*only, ",")
	var err error
	b.bin, err = filepath.Abs(b.bin)
	if err != nil {
		return err
	}
	if b.baseline != "" {
		b.only = append(b.only, "baseline")
		b.baseline, err = filepath.Abs(b.baseline)
		if err != nil {
			return err
		}
	}
	if err := b.divideCPUs(); err != nil {
		return err
	}
	if *role == "backend" || *role == "bare" {
		signal.Reset(os.Interrupt, syscall.SIGTERM) // they have nothing to clean up
	}
	switch *role {
	case "backend":
		return http.ListenAndServe(fmt.Sprint("127.0.0.1:", backendPort), backend())
	case "bare":
		memory.Pace(ctx) // as in skep-router
		return http.ListenAndServeTLS(fmt.Sprint("127.0.0.1:", barePort), "chain.pem", "key.pem", backend())
	case "daemon":
		return b.runDaemon(ctx, uint32(*port))
	case "clients":
		return b.compare(ctx)
	default:
		return b.isolate(ctx)
	}
}

func (b *bench) divideCPUs() error {
	if err := unix.SchedGetaffinity(0, &b.otherCPUs); err != nil {
		return err
	}
	for cpu := 0; b.proxyCPU.Count() == 0; cpu++ {
		if b.otherCPUs.IsSet(cpu) {
			b.proxyCPU.Set(cpu)
			if b.otherCPUs.Count() > 1 {
				b.otherCPUs.Clear(cpu)
			}
		}
	}
	return nil
}

// isolate runs the program again in a new network namespace.
func (b *bench) isolate(ctx context.Context) error {
	work, err := os.MkdirTemp("", "skb")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	// Skep accepts a third as many connections as it may open files. Raising the limit needs CAP_SYS_RESOURCE.
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return err
	}
	need := uint64(3*b.websockets + 1000)
	if files.Max < need && syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: need, Max: need}) != nil {
		b.websockets = int(files.Max/3/1000) * 1000
		fmt.Fprintf(os.Stderr, "only %d files may be open: measuring %d websockets\n", files.Max, b.websockets)
	}
	args := append(os.Args[1:], "-role=clients", "-work="+work, fmt.Sprint("-websockets=", b.websockets))
	cmd := exec.CommandContext(ctx, "/proc/self/exe", args...)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = os.Stdout, os.Stderr, &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("run in a new network namespace: %w", err)
	}
	return nil
}

// figure is one row of the table.
type figure struct {
	name string
	// samples has, for each proxy, a value for each round.
	samples [][]float64
}

func (b *bench) compare(ctx context.Context) (err error) {
	lo, err := netlink.LinkByName("lo")
	if err == nil {
		err = errors.Join(netlink.LinkSetUp(lo), b.writeCertificate(), b.pinSelf())
	}
	if err != nil {
		return err
	}
	server, err := b.start("backend", b.otherCPUs, "/proc/self/exe", "-role=backend")
	if err != nil {
		return err
	}
	defer stop(server)
	proxies, err := b.startProxies(ctx)
	defer func() {
		for _, p := range proxies {
			stop(p.cmd)
		}
	}()
	if err != nil {
		return err
	}
	var figures []figure
	if b.websockets > 0 {
		figures, err = b.measureMemory(ctx, proxies)
		if err != nil {
			return err
		}
	}
	for _, m := range []struct {
		name    string
		measure func(context.Context, *proxy) (float64, error)
	}{
		{"HTTP/1.1 requests per CPU second", b.http1Rate},
		{"HTTP/2 requests per CPU second", b.http2Rate},
		{"TLS handshakes per CPU second", b.handshakeRate},
		{"p99 latency at 1,000 requests/s, ms", b.latency},
	} {
		if !strings.Contains(m.name, b.figures) {
			continue
		}
		fmt.Fprintln(os.Stderr, "==", m.name)
		f := figure{name: m.name, samples: make([][]float64, len(proxies))}
		for round := -1; round < b.rounds; round++ { // the first warms up
			for i, p := range proxies {
				value, err := m.measure(ctx, p)
				if err := errors.Join(err, ctx.Err()); err != nil {
					return fmt.Errorf("%s: %w", p.name, err)
				}
				if round >= 0 {
					f.samples[i] = append(f.samples[i], value)
				}
			}
		}
		figures = append(figures, f)
	}
	return printTable(proxies, figures)
}

// printTable prints medians. Ratios are computed for each round, and followed by their range.
func printTable(proxies []*proxy, figures []figure) error {
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	for _, p := range proxies {
		fmt.Fprintf(w, "\t%s", p.name)
	}
	for _, p := range proxies[1:] {
		fmt.Fprintf(w, "\t%s/%s", proxies[0].name, p.name)
	}
	for _, f := range figures {
		fmt.Fprintf(w, "\n%s", f.name)
		for _, values := range f.samples {
			fmt.Fprintf(w, "\t%.1f", quantile(values, 0.5))
		}
		for _, values := range f.samples[1:] {
			var ratios []float64
			for round, value := range values {
				ratios = append(ratios, f.samples[0][round]/value)
			}
			fmt.Fprintf(w, "\t%.2f", quantile(ratios, 0.5))
			if len(ratios) > 1 {
				fmt.Fprintf(w, " (%.2f-%.2f)", slices.Min(ratios), slices.Max(ratios))
			}
		}
	}
	fmt.Fprintln(w)
	return w.Flush()
}

func quantile(values []float64, q float64) float64 {
	return slices.Sorted(slices.Values(values))[int(q*float64(len(values)))]
}
