package main

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// scaleReplicas is the number of tasks per service. The services of a load are created sequentially.
	scaleReplicas = 2000
	// joinsAtOnce bounds the handshakes in flight while simulated nodes join.
	joinsAtOnce = 16
	scaleFiles  = 20000
)

// scaled is the manager's report of one load.
type scaled struct {
	Tasks int `json:"tasks"`
	// Assigned and Running are the seconds from the first service to the last task in
	// that state.
	Assigned float64 `json:"assigned"`
	Running  float64 `json:"running"`
	// CPU is the manager's CPU time until all tasks ran, and Deciding that of the scheduler's decisions, in seconds.
	CPU      float64 `json:"cpu"`
	Deciding float64 `json:"deciding"`
	// Collecting is the part of CPU that Go's garbage collector took.
	Collecting float64 `json:"collecting"`
	// Resident is the manager's final memory in MB, Before its memory with only the nodes, and Most its peak.
	Resident float64 `json:"resident"`
	Before   float64 `json:"before"`
	Most     float64 `json:"most"`
	// nodes is the CPU time of the simulated nodes in seconds.
	nodes float64
	// beats counts their heartbeats until all tasks ran; beat is the manager's minimum cost per heartbeat, in seconds.
	beats, beat float64
}

// scale measures placements per second and the leader's memory with simulated nodes. The manager is a separate process
// with a real raft log on disk and a real dispatcher over mutual TLS. The nodes, all in this process, speak the
// agent's protocol and report their tasks as running immediately.
func (b *bench) scale(ctx context.Context) error {
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: scaleFiles, Max: scaleFiles}); err != nil {
		return fmt.Errorf("allow %d open files: %w", scaleFiles, err)
	}
	var swarms []int
	for field := range strings.SplitSeq(b.nodes, ",") {
		n, err := strconv.Atoi(field)
		if err != nil {
			return fmt.Errorf("nodes: %w", err)
		}
		swarms = append(swarms, n)
	}
	var results []*scaled
	for _, n := range swarms { // with the same tasks, so that only the nodes differ
		rate, cpu, memory := map[string][]float64{}, map[string][]float64{}, map[string][]float64{}
		var s *scaled
		for _, version := range slices.Backward(b.versions()) { // this version comes last, and stays in s
			var err error
			s, err = b.scaleWith(ctx, version, n, cmp.Or(b.tasks, 30*slices.Max(swarms)))
			if err != nil {
				return fmt.Errorf("%s, %d nodes: %w", version, n, err)
			}
			rate[version], cpu[version], memory[version] = []float64{float64(s.Tasks) / s.Running}, []float64{s.CPU}, []float64{s.Most}
		}
		tasks := float64(s.Tasks)
		name := fmt.Sprintf("%d nodes, %d tasks: ", n, s.Tasks)
		cores := float64(runtime.NumCPU())
		b.add(row{name + "placements", tasks / s.Assigned, "/s", "from the request to the last task assigned, in the log", ">= 2000"})
		b.add(row{name + "tasks running", tasks / s.Running, "/s", "from the request to the last status, in the log", ">= 3000"})
		b.add(row{
			name + "tasks running, by the leader's CPU time alone", tasks / s.CPU * cores, "/s",
			fmt.Sprintf("what %.0f cores would do without the simulated nodes, which took %.0f %% of the CPU time", cores,
				100*s.nodes/(s.nodes+s.CPU)), "",
		})
		b.add(row{name + "deciding where", 1e6 * s.Deciding / tasks, "µs/task", "the scheduler alone", "flat"})
		b.add(row{name + "leader's CPU", 1e6 * s.CPU / tasks, "µs/task", "user and system, from the request to running", "flat"})
		b.add(row{name + "of that, heartbeats", 1e6 * s.heartbeats() / tasks, "µs/task", fmt.Sprintf("%.0f of %.0f µs", s.beats, 1e6*s.beat), ""})
		b.add(row{name + "of that, garbage collection", 1e6 * s.Collecting / tasks, "µs/task", "also of the heartbeats' garbage", ""})
		b.add(row{
			name + "leader's memory at most", s.Most, "MB", fmt.Sprintf("%.0f MB before the tasks, %.0f MB at the end", s.Before, s.Resident),
			"< 2500",
		})
		b.compare(name+"tasks running", "", "/s", rate, moreIsBetter)
		b.compare(name+"leader's CPU", "", "s", cpu, lessIsBetter)
		b.compare(name+"leader's memory at most", "", "MB", memory, lessIsBetter)
		results = append(results, s)
	}
	if few, many := results[0], results[len(results)-1]; few != many {
		const name = "cost of a placement, most to fewest nodes"
		b.add(row{name, many.CPU / few.CPU, "x", "leader's CPU time", "flat"})
		b.add(row{name + ", if only heartbeats were more", 1 + (many.heartbeats()-few.heartbeats())/few.CPU, "x", "the floor", ""})
	}
	return nil
}

// heartbeats returns a lower bound for the share of CPU that heartbeats took.
func (s *scaled) heartbeats() float64 { return s.beats * s.beat }

func (b *bench) scaleWith(ctx context.Context, version string, n, tasks int) (*scaled, error) {
	dir := filepath.Join(b.work, fmt.Sprint("scale", version, n))
	ids, err := writeScaleSwarm(dir, n)
	if err != nil {
		return nil, err
	}
	// The nodes compete with the manager for CPU time, but not for memory.
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	m, err := b.startScaleManager(ctx, version, dir)
	if err != nil {
		return nil, err
	}
	defer m.stop()
	begin := time.Now()
	var nodes sync.WaitGroup
	defer nodes.Wait()
	defer cancel()
	if err := joinAll(ctx, &nodes, m, ids, nil); err != nil {
		return nil, err
	}
	fmt.Fprintf(os.Stderr, "%d nodes joined in %.1f s\n", n, time.Since(begin).Seconds())
	s := new(scaled)
	cpu, beats := cpuSeconds(), m.pulse.beats.Load()
	err = m.ask(fmt.Sprint("load ", tasks), s)
	s.nodes, s.beats = cpuSeconds()-cpu, float64(m.pulse.beats.Load()-beats)
	fmt.Fprintf(os.Stderr, "%d of their connections broke\n", m.broken.Load())
	if err == nil {
		s.beat, err = m.pulse.cheapest(ctx, dir)
	}
	return s, err
}

// joinAll starts the simulated nodes, with data planes if given, and returns when all have a session. Like agents,
// they reconnect when their connection breaks.
func joinAll(ctx context.Context, group *sync.WaitGroup, m *scaleProcess, ids []*wire.Credentials, planes []*netNode) error {
	slots := make(chan struct{}, joinsAtOnce)
	joined := make(chan struct{}, len(ids))
	var complain sync.Once // one error is enough
	for i, creds := range ids {
		var plane *netNode
		if planes != nil {
			plane = planes[i]
		}
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		group.Go(func() {
			once := sync.OnceFunc(func() { joined <- struct{}{}; <-slots })
			for session := ""; ctx.Err() == nil; {
				err := simulate(ctx, m, creds, plane, &session, once)
				if ctx.Err() == nil {
					m.broken.Add(1)
					complain.Do(func() { fmt.Fprintln(os.Stderr, "a simulated node connects again:", err) })
					_ = backoff.Sleep(ctx, 100*time.Millisecond)
				}
			}
		})
	}
	for range ids {
		select {
		case <-joined:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// scaleSwarm is the initial state of the manager under load.
type scaleSwarm struct {
	ClusterID  string
	ManagerID  string
	NodeIDs    []string
	Root, Key  []byte // the swarm's CA
	Chain, Own []byte // the manager's certificate and key
}

// writeScaleSwarm creates the identities of a swarm and writes them for its manager.
func writeScaleSwarm(dir string, n int) ([]*wire.Credentials, error) {
	root, err := pki.NewRoot(rand.Reader, time.Now())
	if err != nil {
		return nil, err
	}
	s := &scaleSwarm{Root: root.CertPEM, Key: root.KeyPEM}
	for _, id := range []*string{&s.ClusterID, &s.ManagerID} {
		*id, err = model.NewID(rand.Reader)
		if err != nil {
			return nil, err
		}
	}
	issue := func(id, role string) (chain, own []byte, creds *wire.Credentials, err error) {
		key, err := pki.NewKey(rand.Reader)
		if err != nil {
			return nil, nil, nil, err
		}
		csr, err := pki.NewCSR(rand.Reader, key)
		if err != nil {
			return nil, nil, nil, err
		}
		chain, err = root.Issue(rand.Reader, time.Now(), csr, pki.Leaf{NodeID: id, ClusterID: s.ClusterID, OU: role})
		if err != nil {
			return nil, nil, nil, err
		}
		own, err = pki.EncodeKey(key)
		if err != nil {
			return nil, nil, nil, err
		}
		material, err := wire.NewMaterial(root, chain, key)
		if err != nil {
			return nil, nil, nil, err
		}
		creds = new(wire.Credentials)
		creds.Set(material)
		return chain, own, creds, nil
	}
	s.Chain, s.Own, _, err = issue(s.ManagerID, pki.ManagerRole)
	if err != nil {
		return nil, err
	}
	all := make([]*wire.Credentials, n)
	for i := range all {
		id, err := model.NewID(rand.Reader)
		if err != nil {
			return nil, err
		}
		s.NodeIDs = append(s.NodeIDs, id)
		_, _, all[i], err = issue(id, pki.WorkerRole)
		if err != nil {
			return nil, err
		}
	}
	data, err := json.Marshal(s)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	return all, os.WriteFile(filepath.Join(dir, "swarm.json"), data, 0o600)
}

// scaleProcess is the manager under load.
type scaleProcess struct {
	cmd  *exec.Cmd
	in   io.WriteCloser
	out  *bufio.Reader
	addr string
	// broken counts the connections of simulated nodes that broke.
	broken atomic.Int64
	pulse  pulse
}

// startScaleManager starts this program as the manager, or the program bench of the other version.
func (b *bench) startScaleManager(ctx context.Context, version, dir string) (*scaleProcess, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	suffix := ".manager"
	if version == otherVersion {
		program, suffix = filepath.Join(b.against, "bench"), ".other"
	}
	p := &scaleProcess{cmd: exec.CommandContext(ctx, program, "-scale-manager", dir)}
	if profile := flag.Lookup("profile").Value.String(); profile != "" {
		p.cmd.Args = append(p.cmd.Args, "-profile", profile+suffix)
	}
	p.cmd.Stderr = os.Stderr
	p.in, err = p.cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	p.cmd.Cancel, p.cmd.WaitDelay = p.in.Close, 10*time.Second // it exits by itself and writes its profile
	out, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	p.out = bufio.NewReader(out)
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	return p, p.read(&p.addr)
}

// ask sends a command and reads its answer.
func (p *scaleProcess) ask(command string, answer any) error {
	if _, err := fmt.Fprintln(p.in, command); err != nil {
		return err
	}
	return p.read(answer)
}

func (p *scaleProcess) read(answer any) error {
	line, err := p.out.ReadBytes('\n')
	if err != nil {
		return fmt.Errorf("manager under load: %w", err)
	}
	return json.Unmarshal(line, answer)
}

// stop ends the manager by closing its standard input.
func (p *scaleProcess) stop() {
	_ = p.in.Close()
	_ = p.cmd.Wait()
}
