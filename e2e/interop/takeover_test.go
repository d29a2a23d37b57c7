package interop

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// takeover is a Docker swarm with the managers d1, d2 and d3 and the worker d4.
type takeover struct {
	*harness.Swarm
	hosts     []*takeoverHost
	switched  []*takeoverHost   // those that run Skep
	unlockKey string            // empty without autolock
	facts     string            // as Docker first reported them
	rows      map[string]string // what each database had written at its last check
}

// databases are services without constraints, and the nodes that have their volumes.
var databases = map[string]string{"db2": "d2", "db4": "d4"}

// appendRows writes the host's uptime to a volume, so that the gaps between rows show the downtime.
const appendRows = `trap exit TERM; while read now rest </proc/uptime; do echo $now >>/data/rows; sleep 0.5; done`

// TestInteropTakeover follows the manual: Skep replaces Docker on three locked managers, then on the worker, and Docker returns.
func TestInteropTakeover(t *testing.T) {
	w := newTakeover(t, true)
	_ = t.Run("Managers", w.switchManagers) && t.Run("Worker", w.switchWorker) && t.Run("Rollback", w.rollBack)
}

// TestInteropTakeoverUnlocked has the first manager start without a quorum, and returns to Docker while the worker still runs it.
func TestInteropTakeoverUnlocked(t *testing.T) {
	w := newTakeover(t, false)
	_ = t.Run("Managers", w.switchManagers) && t.Run("Rollback", w.rollBack)
}

func newTakeover(t *testing.T, locked bool) *takeover {
	t.Helper()
	w := &takeover{Swarm: harness.NewSwarm(t, 1, 0), rows: map[string]string{}}
	w.Dev(t, "kill", "m1", "--containers") // only its bridge is needed
	for _, name := range []string{"d1", "d2", "d3", "d4"} {
		w.hosts = append(w.hosts, addTakeoverHost(t, w.Swarm, name))
	}
	w.Nodes = w.Nodes[1:]
	w.LoadImages(t)
	w.Docker(t, "d1", "swarm", "init", "--advertise-addr", w.Node(t, "d1").Addr, "--autolock="+strconv.FormatBool(locked))
	if locked {
		w.unlockKey = w.Docker(t, "d1", "swarm", "unlock-key", "-q")
	}
	w.deploy(t)
	return w
}

func (w *takeover) deploy(t *testing.T) {
	t.Helper()
	w.Pipe(t, "d1", "canary", "secret", "create", "key", "-")
	w.Docker(t, "d1", "network", "create", "--driver", "overlay", "net")
	// Each database starts while its node is the only active one.
	w.Docker(t, "d1", "node", "update", "--availability", "pause", "d1")
	for _, n := range []struct{ name, role, service string }{{"d2", "manager", "db2"}, {"d3", "manager", "stray"}, {"d4", "worker", "db4"}} {
		joinSwarm(t, w.Swarm, n.name, "d1", n.role)
		w.CreateService(t, "d1", n.service, []string{
			"--detach", "--quiet", "--entrypoint", "sh", "--mount", "source=" + n.service + ",target=/data",
		}, "-c", appendRows)
		w.wantOn(t, n.service, n.name)
		w.Docker(t, "d1", "node", "update", "--availability", "pause", "--label-add", "disk="+n.service, n.name)
	}
	for _, h := range w.hosts {
		w.Docker(t, "d1", "node", "update", "--availability", "active", h.node.Name)
	}
	// Docker leaves a copy of a volume on each node on which a task has run. Those on d2 are outdated.
	for _, c := range []struct{ node, volume string }{{"d2", "stray"}, {"d2", "idle"}, {"d3", "idle"}} {
		w.Docker(t, c.node, "run", "--rm", "--network", "none", "--entrypoint", "sh", "--volume", c.volume+":/data", testimage.V1,
			"-c", "echo 1 >/data/rows")
	}
	w.CreateService(t, "d1", "idle", []string{"--detach", "--quiet", "--replicas", "0", "--mount", "source=idle,target=/data"}, "serve")
	// A volume with options, like one on NFS, has its files outside of Docker's directory.
	share := filepath.Join(w.Node(t, "d1").Dir, "share")
	if err := os.CopyFS(share, fstest.MapFS{"file": {Data: []byte("shared")}}); err != nil {
		t.Fatal(err)
	}
	w.CreateService(t, "d1", "here", append(on("d1"), "--secret", "key", "--network", "net", "--publish", "8080:80",
		"--mount", "source=share,target=/share,volume-opt=type=none,volume-opt=o=bind,volume-opt=device="+share), "serve")
	w.CreateService(t, "d1", "there", append(on("d4"), "--secret", "key", "--network", "net"), "serve")
	w.CreateService(t, "d1", "once", append(on("d1"), "--restart-condition", "none"), "serve")
	w.wantOn(t, "once", "d1")
	w.wantServing(t)
	w.facts = w.readFacts(t, "d1")
}

func (w *takeover) switchManagers(t *testing.T) {
	managers := w.hosts[:3]
	containers := func() string { return sortLines(w.Docker(t, "d4", "ps", "--quiet", "--no-trunc")) }
	before := containers()
	runOn(t, manual(t, "docker node update --availability pause"), managers[0])
	w.switchHosts(t, managers...)
	if w.unlockKey != "" {
		for _, h := range managers {
			if state := w.Docker(t, h.node.Name, "info", "--format", "{{.Swarm.LocalNodeState}}"); state != "locked" {
				t.Fatalf("%s is %s", h.node.Name, state)
			}
			runOn(t, "echo "+w.unlockKey+" | skep unlock", h)
		}
	}
	w.WantManagers(t, 3, []string{"d1", "d2", "d3"})
	runOn(t, "skep load "+harness.Images(t), managers...)
	for _, h := range w.hosts {
		wantNode(t, w.Swarm, "d1", h.node.Name, "Ready", "Pause")
	}
	w.activateLast(t, "db2")
	w.wantServing(t)
	w.wantHomes(t)
	w.chooseCopy(t, "stray")
	w.Docker(t, "d1", "service", "scale", "--detach", "idle=1")
	w.chooseCopy(t, "idle")
	w.WantRunning(t, "d1", "once", 0, time.Second)
	runOn(t, "skep restart once", managers[0])
	w.wantOn(t, "once", "d1")

	for _, h := range managers {
		w.wantFacts(t, h.node.Name)
	}
	if after := containers(); after != before {
		t.Errorf("the worker's containers %s became %s", before, after)
	}
	w.wantPublished(t)
	w.Docker(t, "d1", "service", "scale", "--detach", "there=2")
	w.WantRunning(t, "d1", "there", 2, time.Minute)
	w.wantOverlay(t)
}

func (w *takeover) switchWorker(t *testing.T) {
	runOn(t, manual(t, "skep nodes set NODE --availability pause", "NODE", "d4"), w.hosts[0])
	w.switchHosts(t, w.hosts[3])
	runOn(t, "skep load "+harness.Images(t), w.hosts[3])
	wantNode(t, w.Swarm, "d1", "d4", "Ready", "Pause")
	w.activateLast(t, "db4")
	w.wantServing(t)
	w.wantHomes(t)
	w.wantFacts(t, "d1")
	w.wantPublished(t)
	w.WantProblem(t, "d1", time.Minute)
}

func (w *takeover) rollBack(t *testing.T) {
	began := time.Now()
	runOn(t, manual(t, "skep down"), w.switched...)
	runOn(t, manual(t, "for v in /var/lib/skep/volumes"), w.switched...)
	t.Logf("Skep stopped, and the volumes were copied, after %.1f s", time.Since(began).Seconds())
	programs := engineFiles(t)
	var starting sync.WaitGroup // an engine answers late while its swarm has no quorum
	for _, h := range w.switched[:3] {
		h.useSocket(h.node.Socket)
		starting.Go(func() { t.Run("Start/"+h.node.Name, func(t *testing.T) { h.start(t, programs) }) })
	}
	starting.Wait()
	if w.unlockKey != "" {
		runOn(t, "echo "+w.unlockKey+" | docker swarm unlock", w.hosts[:3]...)
	}
	w.WantManagers(t, 3, []string{"d1"})
	for _, h := range w.switched[3:] {
		h.useSocket(h.node.Socket)
		h.start(t, programs)
	}
	for _, h := range w.hosts {
		wantNode(t, w.Swarm, "d1", h.node.Name, "Ready", "Pause")
	}
	t.Logf("Docker's nodes were ready after %.1f s", time.Since(began).Seconds())
	for service, node := range databases {
		runOn(t, manual(t, "--constraint-add", "SERVICE", service, "NODE", node), w.hosts[0])
	}
	for _, h := range w.hosts {
		runOn(t, manual(t, "docker node update --availability active", "NODE", h.node.Name), w.hosts[0])
		if h == w.hosts[0] {
			w.wantOn(t, "stray", "d1") // as the manual warns: it has no constraint, and its data is on d3
		}
	}
	w.wantServing(t)
	w.wantFacts(t, "d1")
	w.WantRunning(t, "d1", "there", 1, time.Minute) // it was scaled on Skep only
}

// switchHosts replaces Docker with Skep. It copies twice, as the manual suggests.
func (w *takeover) switchHosts(t *testing.T, hosts ...*takeoverHost) {
	t.Helper()
	copyData := manual(t, "/var/lib/docker/swarm")
	runOn(t, "set +e\n"+copyData+"true", hosts...) // files may vanish while Docker runs
	began := time.Now()
	stopDocker(t, hosts...)
	t.Logf("Docker stopped in %.1f s", time.Since(began).Seconds())
	runOn(t, copyData, hosts...)
	for _, h := range hosts {
		runOn(t, manual(t, "skep up"), h)
		h.useSocket(h.skepSocket())
		if out, err := h.shell(t.Context(), t, copyData).CombinedOutput(); err == nil || !strings.Contains(string(out), "Skep has run here") {
			t.Fatalf("the copy was repeated on %s: %v\n%s", h.node.Name, err, out)
		}
	}
	w.switched = append(w.switched, hosts...)
}

// activateLast activates all nodes, that of a database last. Until then, the database must wait for it.
func (w *takeover) activateLast(t *testing.T, service string) {
	t.Helper()
	activate := func(node string) {
		runOn(t, manual(t, "skep nodes set NODE --availability active", "NODE", node), w.hosts[0])
	}
	home := databases[service]
	for _, h := range w.hosts {
		if h.node.Name != home {
			activate(h.node.Name)
		}
	}
	harness.Eventually(t, time.Minute, service+" waits for "+home, func() error {
		tasks, err := w.Tasks(t, "d1", service)
		if !slices.ContainsFunc(tasks, func(task harness.Task) bool {
			return strings.HasPrefix(task.CurrentState, "Pending") && strings.Contains(task.Error, home)
		}) {
			return harness.Unexpected(fmt.Sprint(tasks), err)
		}
		return nil
	})
	activate(home)
}

// chooseCopy checks that a service runs on d3, and not on an outdated copy of its volume. Skep knows the right copy only if
// its leader saw a task of Docker there, before the node reported that the container is gone. Otherwise the service waits.
func (w *takeover) chooseCopy(t *testing.T, service string) {
	t.Helper()
	harness.Eventually(t, time.Minute, service+" runs, or waits for a choice", func() error {
		if up, err := w.Running(t, "d1", service); err != nil || len(up) > 0 {
			return err
		}
		if out, err := w.Skep(t, "d1", "status"); !strings.Contains(out, "skep volume assign "+service) {
			return harness.Unexpected(out, err)
		}
		t.Logf("%s waited for the choice of a copy", service)
		_, err := w.Skep(t, "d1", "volume", "assign", service, "d3")
		return err
	})
	w.wantOn(t, service, "d3")
}

// wantHomes waits until Skep protects the volumes of the databases on their nodes.
func (w *takeover) wantHomes(t *testing.T) {
	t.Helper()
	for service, node := range databases {
		row := regexp.MustCompile(`(?m)^` + service + ` +` + node + ` +home, protected`)
		harness.Eventually(t, time.Minute, "volume "+service+" has its home", func() error {
			out, err := w.Skep(t, "d1", "volume", "ls")
			if !row.MatchString(out) {
				return harness.Unexpected(out, err)
			}
			return nil
		})
	}
}

// readFacts runs the queries whose results must be the same under both kinds of manager.
func (w *takeover) readFacts(t *testing.T, m string) string {
	t.Helper()
	return sortLines(strings.Join([]string{
		w.Docker(t, m, "node", "inspect", "--format", "{{.ID}} {{.Spec.Role}} {{.Spec.Labels}}", "d1", "d2", "d3", "d4"),
		w.Docker(t, m, "network", "inspect", "--format", "{{.Id}} {{range .IPAM.Config}}{{.Subnet}}{{end}}", "net", "ingress"),
		w.Docker(t, m, "service", "ls", "--quiet"), w.Docker(t, m, "secret", "ls", "--quiet"), w.Docker(t, m, "swarm", "ca"),
		w.Docker(t, m, "swarm", "join-token", "-q", "worker"), w.Docker(t, m, "swarm", "join-token", "-q", "manager"),
	}, "\n"))
}

func (w *takeover) wantFacts(t *testing.T, m string) {
	t.Helper()
	if now := w.readFacts(t, m); now != w.facts {
		t.Errorf("there was\n%s\nand on %s there is\n%s", w.facts, m, now)
	}
}

func (w *takeover) wantOn(t *testing.T, service, node string) {
	t.Helper()
	if task := w.WantRunning(t, "d1", service, 1, time.Minute)[0]; task.Node != node {
		t.Fatalf("%s runs on %s, want %s", service, task.Node, node)
	}
}

// wantOutput waits until a command succeeds in a container of a service on a node, and returns its output.
func (w *takeover) wantOutput(t *testing.T, node, service string, command ...string) (out string) {
	t.Helper()
	harness.Eventually(t, 90*time.Second, fmt.Sprintf("%s on %s runs %q", service, node, command), func() (err error) {
		ids := strings.Fields(w.Docker(t, node, "ps", "--quiet", "--filter", "label=com.docker.swarm.service.name="+service))
		if len(ids) == 0 {
			tasks, err := w.Tasks(t, "d1", service)
			return harness.Unexpected(fmt.Sprint(tasks), err)
		}
		out, err = w.TryDocker(t, 20*time.Second, node, append([]string{"exec", ids[0]}, command...)...)
		return err
	})
	return out
}

// wantServing checks that the services have their data, their secret and their network.
func (w *takeover) wantServing(t *testing.T) {
	t.Helper()
	for service, node := range databases {
		w.wantRows(t, service, node)
	}
	if got := w.wantOutput(t, "d1", "here", "cat", "/run/secrets/key", "/share/file"); got != "canaryshared" {
		t.Errorf("the secret and the shared file are %q", got)
	}
	if got := w.wantOutput(t, "d4", "there", "cat", "/run/secrets/key"); got != "canary" {
		t.Errorf("the secret on the worker is %q", got)
	}
	w.wantOverlay(t)
}

// wantRows checks that a database has kept its rows, and that no other node has its volume. It logs the downtime since the
// last check.
func (w *takeover) wantRows(t *testing.T, service, node string) {
	t.Helper()
	rows := w.wantOutput(t, node, service, "sh", "-c", "sleep 1; cat /data/rows")
	w.wantOn(t, service, node)
	added, kept := strings.CutPrefix(rows, w.rows[service])
	if !kept || added == "" {
		t.Fatalf("%s had the rows %q, and has %q", service, w.rows[service], rows)
	}
	var last, gap float64
	for row := range strings.FieldsSeq(harness.LastLine(w.rows[service]) + "\n" + added) {
		at, err := strconv.ParseFloat(row, 64)
		if err != nil {
			t.Fatal(err)
		}
		if last > 0 {
			gap = max(gap, at-last)
		}
		last = at
	}
	t.Logf("Docker %s: the longest gap between rows of %s on %s was %.1f s", engineVersion, service, node, gap)
	w.rows[service] = rows
	for _, h := range w.hosts {
		volumes := strings.Fields(w.Docker(t, h.node.Name, "volume", "ls", "--quiet"))
		if h.node.Name != node && slices.Contains(volumes, service) {
			t.Errorf("%s has started on an empty volume on %s", service, h.node.Name)
		}
	}
}

// wantOverlay checks both directions between a manager and the worker. Docker's virtual IPs would need IPVS.
func (w *takeover) wantOverlay(t *testing.T) {
	t.Helper()
	w.wantOutput(t, "d1", "here", "/bin/testapp", "get", "http://tasks.there/")
	w.wantOutput(t, "d4", "there", "/bin/testapp", "get", "http://tasks.here/")
}

func (w *takeover) wantPublished(t *testing.T) {
	t.Helper()
	for _, from := range []string{"d1", "d2"} {
		for _, addr := range []string{"127.0.0.1", w.Node(t, "d3").Addr} {
			harness.Eventually(t, 20*time.Second, from+" reaches the published port at "+addr, func() error {
				_, err := fetchOn(t, w.Swarm, from, "http://"+addr+":8080/")
				return err
			})
		}
	}
}
