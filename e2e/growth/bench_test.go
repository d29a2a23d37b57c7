package growth

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// benchCase is a sequence of steps on a new swarm of one node. Its scripts are for bash, and have the size in N.
type benchCase struct {
	// name says what grows.
	name string
	size int
	// prepare, if not nil, runs before the script setup.
	prepare func(t *testing.T, r *rig)
	setup   string
	steps   []step
}

// step is a measured script.
type step struct {
	script string
	// name replaces the script in the table.
	name string
	// before is a script that is not measured.
	before string
	// rounds is the number of repetitions, if there are any.
	rounds int
}

// query returns the step of a short script that changes nothing.
func query(script string) step { return step{script: script, rounds: 5} }

// rig runs the scripts of a case at one size.
type rig struct {
	*harness.Example

	host *harness.ExternalHost
	size int
	env  []string
}

func (r *rig) run(t *testing.T, script string) {
	t.Helper()
	command := append([]string{"--net=" + r.host.NetNS, "env", "-C", r.Dir}, r.env...)
	command = append(command, "bash", "-euo", "pipefail", "-c", functions+script)
	if out, err := harness.Try(t, 10*time.Minute, "nsenter", command...); err != nil {
		t.Errorf("%s: %v\n%s", script, err, out[max(0, len(out)-2000):])
	}
}

// measure returns the cost of each step, unless one fails.
func (c benchCase) measure(t *testing.T, size int) (costs []cost) {
	t.Helper()
	skep, m := harness.SkepBinary(t), newMeter(t)
	s := harness.NewSwarm(t, 1, 0)
	s.LoadImages(t)
	m.addContainers(s)
	socket := s.Node(t, "m1").Socket
	r := &rig{Example: &harness.Example{Swarm: s, Dir: t.TempDir()}, host: s.NewExternalHost(t), size: size, env: []string{
		"SOCKET=" + socket, "SKEP_HOST=unix://" + socket, "DOCKER_HOST=unix://" + socket, "COMPOSE_PROJECT_NAME=shop",
		"PATH=" + filepath.Dir(skep) + ":" + os.Getenv("PATH"), "IMAGE=" + testimage.V1, "N=" + strconv.Itoa(size), "OUT=" + t.TempDir(),
	}}
	if c.prepare != nil {
		c.prepare(t, r)
	}
	if r.run(t, c.setup); t.Failed() {
		return nil
	}
	for i, step := range c.steps {
		if i == 0 || step.before != "" {
			r.run(t, step.before)
			m.awaitQuiet(t)
		}
		rounds := max(step.rounds, 1)
		script := fmt.Sprintf("for _ in {1..%d}; do %s; done >$OUT/stdout", rounds, step.script)
		costs = append(costs, m.measure(t, rounds, func() { r.run(t, script) }))
	}
	return costs
}

// TestBenchFeatures prints a table for each case. Its ratios are marked, and never fail the test.
func TestBenchFeatures(t *testing.T) {
	if os.Getenv("SKEP_BENCH") == "" {
		t.Skip("set SKEP_BENCH=1")
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			var small, large []cost
			if t.Run(strconv.Itoa(c.size), func(t *testing.T) { small = c.measure(t, c.size) }) {
				t.Run(strconv.Itoa(10*c.size), func(t *testing.T) { large = c.measure(t, 10*c.size) })
			}
			t.Log("\n" + c.table(small, large))
		})
	}
}

// table formats the costs. Those of a size that has not run are zero.
func (c benchCase) table(small, large []cost) string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "%d / %d %s\tCPU s\tof which clients\twall s\tpeak MB\tratio\n", c.size, 10*c.size, c.name)
	small, large = append(small, make([]cost, len(c.steps))...), append(large, make([]cost, len(c.steps))...)
	for i, step := range c.steps {
		a, b, mark := small[i], large[i], ""
		ratio := b.cpu().Seconds() / a.cpu().Seconds()
		if ratio > harness.GrowthLimit {
			mark = fmt.Sprintf("  ABOVE %d", harness.GrowthLimit)
		}
		fmt.Fprintf(w, "%s\t%.3f / %.3f\t%.2f / %.2f\t%.2f / %.2f\t%d / %d\t%.1f%s\n", cmp.Or(step.name, step.script),
			a.cpu().Seconds(), b.cpu().Seconds(), a.clients.Seconds(), b.clients.Seconds(), a.wall.Seconds(), b.wall.Seconds(),
			a.peakBytes/1e6, b.peakBytes/1e6, ratio, mark)
	}
	w.Flush()
	return text.String()
}
