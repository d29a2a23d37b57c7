package sim

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"go.etcd.io/etcd/server/v3/storage/wal"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/node"
	"github.com/skep-dev/skep/internal/node/recovery"
	"github.com/skep-dev/skep/internal/sim/memnet"
	"github.com/skep-dev/skep/internal/worker/agent"
	"github.com/skep-dev/skep/internal/worker/runtime/fake"
)

func TestMain(m *testing.M) {
	wal.SegmentSizeBytes = 1 << 20 // many segments, and little to copy at a crash
	os.Exit(m.Run())
}

// world is a swarm in a bubble.
type world struct {
	t        *testing.T
	random   *rand.Rand
	base     string
	net      *memnet.Network // between the nodes
	desk     *memnet.Network // from the user to the nodes' API; never faulty
	machines []*machine
	watch    watcher
	// checks are run by always.
	checks []func()
}

// machine is one host, with the state that survives its daemon.
type machine struct {
	w        *world
	name, ip string
	dir      string
	engine   *fake.Engine
	id       string // of the node, once it has joined
	clock    clock
	// version is the version of the daemon's next start, or "" for the default. backups configures its daily backups.
	version string
	backups recovery.BackupConfig
	// level is the feature level of its program; zero means the newest.
	level feature.Level
	// keeper is nil on a machine that keeps no leases.
	keeper agent.Leases
	cpu    cpuMeter
	// stuck makes the next daemon wait for its runtime for ever.
	stuck bool

	// up reports whether the daemon runs; stop and done are set then.
	up   atomic.Bool
	stop context.CancelCauseFunc
	done chan error
}

// inWorld runs a test in a bubble with n machines, none of which is in a swarm yet.
func inWorld(t *testing.T, seed uint64, n int, test func(*world)) {
	t.Helper()
	skipIfRaceCrashes(t)
	base := t.TempDir()
	if shm, err := os.MkdirTemp("/dev/shm", "skep-sim"); err == nil { //nolint:usetesting // where fsync costs nothing
		base = shm
		t.Cleanup(func() { _ = os.RemoveAll(shm) })
	}
	synctest.Test(t, func(t *testing.T) {
		random := rand.New(rand.NewPCG(seed, 0))
		w := &world{
			t: t, random: random, base: base,
			net:  memnet.New(rand.New(rand.NewPCG(seed, 1))),
			desk: memnet.New(rand.New(rand.NewPCG(seed, 2))),
		}
		w.net.SetDelay(100*time.Microsecond, time.Millisecond)
		w.watch = newWatcher(w)
		defer w.end()
		for i := range n {
			m := &machine{w: w, name: fmt.Sprintf("m%d", i+1), ip: fmt.Sprintf("10.0.0.%d", i+1)}
			m.dir = filepath.Join(base, m.name)
			m.clock.seed, m.clock.machine = seed, uint64(i)
			m.engine = fake.New(fake.Config{
				PullTime: 300 * time.Millisecond, StartTime: 100 * time.Millisecond, StopTime: 200 * time.Millisecond, TransferTime: time.Second,
			})
			w.machines = append(w.machines, m)
			m.start()
		}
		test(w)
	})
}

// end stops everything; the bubble then fails the test if a goroutine is left.
func (w *world) end() {
	w.net.Heal()
	w.watch.stop()
	for _, m := range w.machines {
		if m.running() {
			m.halt()
		}
	}
}

func (m *machine) running() bool { return m.up.Load() }

// log writes to standard error with -log, and is discarded otherwise.
func (m *machine) log() *slog.Logger {
	if !*logFlag {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With(slog.String("machine", m.name))
}

// start runs the daemon.
func (m *machine) start() {
	m.w.net.SetDown(m.ip, false)
	m.w.desk.SetDown(m.ip, false)
	ctx, stop := context.WithCancelCause(context.Background())
	listen, err := m.w.desk.Host(m.ip).Listen(ctx, m.ip+":80")
	if err != nil {
		m.w.t.Fatal(err)
	}
	done := make(chan error, 1)
	m.stop, m.done = stop, done
	m.up.Store(true)
	data, exec := filepath.Join(m.dir, "data"), filepath.Join(m.dir, "exec")
	release, err := node.Lock(data, exec)
	if err != nil {
		m.w.t.Fatal(err)
	}
	go func() {
		err := node.Run(ctx, node.Config{
			DataRoot: data, ExecRoot: exec,
			Listeners: []net.Listener{listen}, Network: m.w.net.Host(m.ip),
			AdvertiseAddr: m.ip, ListenAddr: m.ip + ":2377",
			Hostname: m.name, Version: cmp.Or(m.version, "9.0.0+sim"), Engine: m.runtime(), Log: m.log(), Clock: m.clock.now, Backups: m.backups,
			Level: m.level, Leases: m.keeper, CPUSeconds: m.cpuSeconds, ShareLayers: true,
		})
		release() // before done is signaled, since the next daemon may start immediately
		done <- err
	}()
}

// halt stops the daemon as SIGTERM does; its containers keep running.
func (m *machine) halt() { m.end(nil) }

// shutDown stops the daemon and its containers gracefully, as before a reboot.
func (m *machine) shutDown() { m.end(node.ErrStopTasks) }

func (m *machine) end(cause error) {
	m.up.Store(false)
	m.stop(cause)
	if err := <-m.done; err != nil && !errors.Is(err, context.Canceled) {
		m.w.t.Errorf("daemon of %s ended with %v", m.name, err)
	}
	m.stop, m.done = nil, nil
	m.w.net.SetDown(m.ip, true)
	m.w.desk.SetDown(m.ip, true)
}

// kill ends the daemon as SIGKILL does: no peer is notified, and none of its later writes reach the disk. Its
// containers keep running.
func (m *machine) kill() {
	m.up.Store(false)
	m.w.net.SetDown(m.ip, true)
	m.w.desk.SetDown(m.ip, true)
	synctest.Wait() // no write is half done in a way that a kill could not leave
	image := m.dir + ".image"
	if err := copyTree(m.dir, image); err != nil {
		m.w.t.Fatalf("copy the disk of %s: %v", m.name, err)
	}
	m.stop(nil)
	<-m.done
	m.stop, m.done = nil, nil
	if err := errors.Join(os.RemoveAll(m.dir), os.Rename(image, m.dir)); err != nil {
		m.w.t.Fatal(err)
	}
}

// powerOff kills the daemon and all containers.
func (m *machine) powerOff() {
	m.kill()
	m.engine.Reboot()
}

// copyTree copies files, except for raft's empty preallocated ones.
func copyTree(from, to string) error {
	return filepath.WalkDir(from, func(path string, d os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(from, path)
		if err != nil {
			return err
		}
		target := filepath.Join(to, rel)
		switch {
		case d.IsDir():
			return os.MkdirAll(target, 0o700)
		case strings.HasSuffix(path, ".tmp"):
			return nil
		}
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		return os.WriteFile(target, data, info.Mode())
	})
}

// isolate cuts a machine off from all others, in both directions.
func (m *machine) isolate() {
	for _, o := range m.w.machines {
		if o != m {
			m.w.net.Cut(m.ip, o.ip)
			m.w.net.Cut(o.ip, m.ip)
		}
	}
}

// apiError is an error response of the API.
type apiError struct {
	code int
	text string
}

// Error returns the API's text.
func (r *apiError) Error() string { return fmt.Sprintf("%d: %s", r.code, r.text) }

// call makes one request to the machine's API, as a client does.
func (m *machine) call(method, path string, in, out any) error {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	var body bytes.Buffer
	if raw, ok := in.([]byte); ok {
		body.Write(raw)
	} else if in != nil {
		if err := json.NewEncoder(&body).Encode(in); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+m.ip+":80"+path, &body)
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	user := m.w.desk.Host("10.9.9.1")
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, addr string) (net.Conn, error) { return user.Dial(ctx, addr) },
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	if resp.StatusCode >= 300 {
		var message struct{ Message string }
		_ = json.Unmarshal(data, &message)
		return &apiError{code: resp.StatusCode, text: message.Message}
	}
	switch out := out.(type) {
	case nil:
		return nil
	case *[]byte:
		*out = data
		return nil
	}
	return json.Unmarshal(data, out)
}

// callTimeout is how long a user waits for a response.
const callTimeout = 25 * time.Second

// must makes a request that has to succeed.
func (m *machine) must(method, path string, in, out any) {
	m.w.t.Helper()
	if err := m.call(method, path, in, out); err != nil {
		m.w.t.Fatalf("%s %s on %s: %v", method, path, m.name, err)
	}
}

// initSwarm initializes a swarm on the first machine and joins the others: the given number of managers in total, and
// the rest as workers.
func (w *world) initSwarm(managers int) {
	w.t.Helper()
	first := w.machines[0]
	first.must("POST", "/swarm/init", swarm.InitRequest{ListenAddr: first.ip + ":2377", AdvertiseAddr: first.ip}, &first.id)
	var cluster swarm.Swarm
	first.must("GET", "/swarm", nil, &cluster)
	// A snapshot every few changes, and few entries before it, as in a long-lived swarm.
	cluster.Spec.Raft.SnapshotInterval = 3 + w.random.Uint64N(40)
	cluster.Spec.Raft.LogEntriesForSlowFollowers = 1 + w.random.Uint64N(20)
	first.must("POST", "/swarm/update?version="+strconv.FormatUint(cluster.Version.Index, 10), cluster.Spec, nil)
	for i, m := range w.machines[1:] {
		token := cluster.JoinTokens.Worker
		if i+1 < managers {
			token = cluster.JoinTokens.Manager
		}
		m.must("POST", "/swarm/join", swarm.JoinRequest{
			ListenAddr: m.ip + ":2377", AdvertiseAddr: m.ip, RemoteAddrs: []string{first.ip + ":2377"}, JoinToken: token,
		}, nil)
		var info struct{ Swarm swarm.Info }
		m.must("GET", "/info", nil, &info)
		m.id = info.Swarm.NodeID
	}
	w.await("the nodes are ready", time.Minute, func() error { return w.nodesReady() })
	w.watch.start()
}

// any sends a request to each running machine until a manager responds.
func (w *world) any(method, path string, in, out any) error {
	err := errors.New("no daemon runs")
	for _, i := range w.random.Perm(len(w.machines)) {
		if m := w.machines[i]; m.running() {
			err = m.call(method, path, in, out)
			if err == nil || !notApplied(err) {
				return err
			}
		}
	}
	return err
}

// notApplied reports whether an error means that the request surely changed nothing.
func notApplied(err error) bool {
	r, ok := errors.AsType[*apiError](err)
	return ok && (r.code < 500 || r.code == http.StatusNotImplemented || strings.Contains(r.text, "not a swarm manager"))
}

// await polls until check finds nothing wrong.
func (w *world) await(what string, limit time.Duration, check func() error) {
	w.t.Helper()
	var err error
	for end := time.Now().Add(limit); time.Now().Before(end); w.sleep(250 * time.Millisecond) {
		err = check()
		if err == nil {
			return
		}
	}
	w.t.Fatalf("after %v it is not true that %s: %v", limit, what, err)
}

// sleep advances time while checking the invariants.
func (w *world) sleep(d time.Duration) {
	w.t.Helper()
	for d > 0 {
		step := min(d, 100*time.Millisecond)
		time.Sleep(step)
		d -= step
		w.always()
	}
}

// leader returns the leader according to the running managers.
func (w *world) leader() *machine {
	w.t.Helper()
	var found *machine
	w.await("there is a leader", time.Minute, func() error {
		var nodes []swarm.Node
		if err := w.any("GET", "/nodes", nil, &nodes); err != nil {
			return err
		}
		for _, n := range nodes {
			if n.ManagerStatus != nil && n.ManagerStatus.Leader {
				if m := w.machine(n.ID); m != nil && m.running() {
					found = m
					return nil
				}
			}
		}
		return errors.New("there is no leader")
	})
	return found
}

func (w *world) machine(id string) *machine {
	for _, m := range w.machines {
		if m.id == id {
			return m
		}
	}
	return nil
}

// service returns a spec of replicas that run the fake's script.
func service(name string, replicas uint64, script ...string) swarm.ServiceSpec {
	s := swarm.ServiceSpec{
		Annotations: swarm.Annotations{Name: name},
		TaskTemplate: swarm.TaskSpec{
			ContainerSpec: &swarm.ContainerSpec{Image: "web:1", Args: script},
		},
		Mode: swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &replicas}},
	}
	delay := time.Second
	s.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionAny, Delay: &delay}
	return s
}

// create makes a service through any manager and returns its id.
func (w *world) create(spec swarm.ServiceSpec) (string, error) {
	var resp swarm.ServiceCreateResponse
	err := w.any("POST", "/services/create", spec, &resp)
	return resp.ID, err
}

func (w *world) mustCreate(spec swarm.ServiceSpec) string {
	w.t.Helper()
	id, err := w.create(spec)
	if err != nil {
		w.t.Fatalf("create service %s: %v", spec.Name, err)
	}
	return id
}

// update changes a service through any manager.
func (w *world) update(id string, change func(*swarm.ServiceSpec)) error {
	var s swarm.Service
	if err := w.any("GET", "/services/"+id, nil, &s); err != nil {
		return &apiError{code: 400, text: err.Error()} // nothing was sent yet
	}
	change(&s.Spec)
	return w.any("POST", "/services/"+id+"/update?version="+strconv.FormatUint(s.Version.Index, 10), s.Spec, nil)
}

// tasks returns the tasks of a service.
func (w *world) tasks(id string) ([]swarm.Task, error) {
	var all, out []swarm.Task
	err := w.any("GET", "/tasks", nil, &all)
	for _, t := range all {
		if t.ServiceID == id {
			out = append(out, t)
		}
	}
	return out, err
}

// watcher checks the managers' state as it changes; see check_test.go.
type watcher struct {
	w      *world
	cancel context.CancelFunc
	group  *sync.WaitGroup
	faults *faults
	// others is called with each change of a service or a node. It may be nil, and is set while the watcher is stopped.
	others func(old, now *api.Object)
}
