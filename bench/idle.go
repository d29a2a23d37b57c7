package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/client"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/backoff"
)

const (
	idleSettle = 22 * time.Second // the node releases memory meanwhile
	idleWatch  = 30 * time.Second
	firstTasks = 8
)

// idle measures the memory and CPU time of all processes of an idle single-node swarm, beside Docker Engine. With
// -against it compares them with another version, along with the CPU time of startup, which grows with all linked code.
func (b *bench) idle(ctx context.Context) error {
	if b.against != "" {
		if err := b.compareStarts(ctx, b.versions()); err != nil {
			return err
		}
	}
	names := append(b.versions(), dockerEngine)
	engines := map[string]*engine{}
	defer func() {
		for _, e := range engines {
			if err := e.stop(); err != nil {
				fmt.Println("stop:", err)
			}
		}
	}()
	for _, name := range names {
		e, err := b.startEngine(ctx, name)
		if err != nil {
			return err
		}
		engines[name] = e
	}
	if err := backoff.Sleep(ctx, idleSettle); err != nil {
		return err
	}
	before, after := map[string][]footprint{}, map[string][]footprint{}
	for _, look := range []map[string][]footprint{before, after} {
		for _, name := range names {
			var err error
			look[name], err = engines[name].footprints()
			if err != nil {
				return err
			}
		}
		if len(after) == 0 {
			if err := backoff.Sleep(ctx, idleWatch); err != nil {
				return err
			}
		}
	}
	all, busy := total(after[skepEngine]), total(after[skepEngine]).cpu-total(before[skepEngine]).cpu
	b.add(row{"idle manager, all processes, resident memory", all.resident, "MB", all.parts(), "< 80"})
	b.add(row{"idle manager, all processes, CPU", percent(busy), "% of a core", "over 30 s", "not measurable"})
	docker := total(after[dockerEngine])
	const beside = "Docker Engine 29 has %.1f MB"
	b.add(row{"idle manager, all processes, own memory", all.anonymous, "MB", fmt.Sprintf(beside, docker.anonymous), "<= 28"})
	b.add(row{"idle manager, all processes, PSS", all.proportional, "MB", fmt.Sprintf(beside, docker.proportional), ""})
	for _, p := range after[skepEngine] {
		was := slices.IndexFunc(before[skepEngine], func(f footprint) bool { return f.pid == p.pid })
		if was < 0 {
			return fmt.Errorf("%s was not running 30 s earlier", p.name)
		}
		b.add(row{"idle manager, " + p.name + ", resident memory", p.resident, "MB", p.parts(), ""})
		b.add(row{"idle manager, " + p.name + ", CPU", percent(p.cpu - before[skepEngine][was].cpu), "% of a core", "over 30 s", ""})
	}
	if b.against != "" {
		other := total(after[otherVersion])
		b.add(row{
			"idle manager, memory to the other version's", all.resident / other.resident, "x",
			fmt.Sprintf("the other has %.1f MB: %s", other.resident, other.parts()), "<= 1",
		})
		b.add(row{
			"idle manager, memory of its own to the other version's", all.anonymous / other.anonymous, "x", "without pages of files", "<= 1",
		})
		return b.compareFirstTasks(ctx, b.versions(), engines)
	}
	return nil
}

// compareFirstTasks measures how long idle managers take to start a few tasks, alternately.
func (b *bench) compareFirstTasks(ctx context.Context, names []string, engines map[string]*engine) error {
	took, busy := map[string][]float64{}, map[string][]float64{}
	for round := range b.pairs {
		if round > 0 {
			if err := backoff.Sleep(ctx, idleSettle); err != nil {
				return err
			}
		}
		for i := range names {
			name := names[(i+round)%len(names)] // alternate the order to avoid bias
			e, service := engines[name], fmt.Sprint("first", round)
			before, err := e.footprints()
			if err != nil {
				return err
			}
			begin := time.Now()
			if err := e.run(ctx, service, firstTasks); err != nil {
				return err
			}
			took[name] = append(took[name], float64(time.Since(begin).Milliseconds()))
			after, err := e.footprints()
			if err != nil {
				return err
			}
			spent := cpuOf(after, "daemon", "containerd") - cpuOf(before, "daemon", "containerd")
			busy[name] = append(busy[name], float64(spent.Microseconds())/1000)
			if _, err := e.client.ServiceRemove(ctx, service, client.ServiceRemoveOptions{}); err != nil {
				return err
			}
		}
	}
	for _, r := range []struct {
		what string
		of   map[string][]float64
	}{{"time", took}, {"CPU time of the daemon and containerd", busy}} {
		b.add(row{
			fmt.Sprintf("first %d tasks of an idle manager, %s to the other version's", firstTasks, r.what),
			quantile(r.of[skepEngine], 0.5) / quantile(r.of[otherVersion], 0.5), "x",
			fmt.Sprintf("medians; %s ms; the other took %s ms", spread(r.of[skepEngine]), spread(r.of[otherVersion])), "",
		})
	}
	return nil
}

// cpuOf returns the CPU time of the processes with these names.
func cpuOf(all []footprint, names ...string) (sum time.Duration) {
	for _, f := range all {
		if slices.Contains(names, f.name) {
			sum += f.cpu
		}
	}
	return sum
}

// compareStarts measures the CPU time that each version takes to become a single-node swarm, alternately.
func (b *bench) compareStarts(ctx context.Context, names []string) error {
	took := map[string][]float64{}
	for round := range b.pairs + 1 {
		for _, name := range names {
			e, err := b.startEngine(ctx, name)
			if err != nil {
				return err
			}
			all, err := e.footprints()
			if err := errors.Join(err, e.stop()); err != nil {
				return err
			}
			if round > 0 { // the first round reads the programs from disk
				took[name] = append(took[name], float64(total(all).cpu.Microseconds())/1000)
			}
		}
	}
	b.add(row{
		"start of a manager, CPU time to the other version's", quantile(took[skepEngine], 0.5) / quantile(took[otherVersion], 0.5), "x",
		fmt.Sprintf("medians; %s ms; the other took %s ms", spread(took[skepEngine]), spread(took[otherVersion])), "<= 1",
	})
	return nil
}

// footprint is the resource usage of a process.
type footprint struct {
	pid  int
	name string
	// resident is memory in MB (VmRSS): anonymous memory and file-backed pages, mostly of the executable, which the
	// kernel can reclaim.
	resident, anonymous, files float64
	// proportional is the PSS in MB: resident memory, with each shared page divided among the processes that map it.
	proportional float64
	// cpu is the CPU time used.
	cpu time.Duration
}

func (f footprint) parts() string {
	return fmt.Sprintf("VmRSS: %.1f its own, %.1f pages of files", f.anonymous, f.files)
}

func total(all []footprint) footprint {
	var sum footprint
	for _, f := range all {
		sum.resident += f.resident
		sum.anonymous += f.anonymous
		sum.files += f.files
		sum.proportional += f.proportional
		sum.cpu += f.cpu
	}
	return sum
}

func percent(busy time.Duration) float64 { return 100 * busy.Seconds() / idleWatch.Seconds() }

// footprints measures each process in a node's network namespace.
func (e *engine) footprints() ([]footprint, error) {
	out, err := exec.Command("ip", "netns", "pids", e.netns).Output()
	if err != nil {
		return nil, err
	}
	var all []footprint
	for field := range strings.FieldsSeq(string(out)) {
		pid, err := strconv.Atoi(field)
		if err != nil {
			return nil, err
		}
		f, err := footprintOf(pid)
		if err != nil {
			return nil, err
		}
		if f.name == "skep" {
			f.name = "daemon"
		}
		all = append(all, f)
	}
	return all, nil
}

func footprintOf(pid int) (footprint, error) {
	name, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
	if err != nil {
		return footprint{}, err
	}
	f := footprint{pid: pid, name: strings.TrimPrefix(strings.TrimSpace(string(name)), "skep-")}
	for field, size := range map[string]*float64{"VmRSS": &f.resident, "RssAnon": &f.anonymous, "RssFile": &f.files} {
		*size, err = statusMB(pid, field)
		if err != nil {
			return f, err
		}
	}
	f.proportional, err = sizeMB(pid, "smaps_rollup", "Pss")
	if err != nil {
		return f, err
	}
	var spent unix.Timespec
	clock := int32(^pid<<3 | 2) // the process's CPU clock, as in clock_getcpuclockid(3)
	if err := unix.ClockGettime(clock, &spent); err != nil {
		return f, fmt.Errorf("CPU time of process %d: %w", pid, err)
	}
	f.cpu = time.Duration(spent.Nano())
	return f, nil
}

// residentMB returns the resident set size of a process.
func residentMB(pid int) (float64, error) { return statusMB(pid, "VmRSS") }

// statusMB returns a field of a process's status that is a size.
func statusMB(pid int, field string) (float64, error) { return sizeMB(pid, "status", field) }

// sizeMB returns a size from one of a process's files in /proc.
func sizeMB(pid int, file, field string) (float64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(status)) {
		if rest, ok := strings.CutPrefix(line, field+":"); ok {
			kb, err := strconv.ParseFloat(strings.Fields(rest)[0], 64)
			return kb / 1024, err
		}
	}
	return 0, fmt.Errorf("no %s for process %d", field, pid)
}
