package upgrade

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/control/statebackup"
)

// oldCommit is the version that TestUpgrade begins with.
const oldCommit = "49b6e73"

// oldTimeout is how long a leader of that version waits for a node before it replaces its tasks.
const oldTimeout = 4 * time.Second

// maxOldFailures is how many connections a client may lose to a bug of the old version: when it closes the connections
// to a removed task, it can also close a new connection that reuses the source port.
const maxOldFailures = 2

// oldVersion returns the skep program of that version.
func oldVersion(t *testing.T) string {
	t.Helper()
	return harness.ProgramAt(t, oldCommit)
}

// during names the phase that the following requests belong to.
func (u *upgrade) during(what string) {
	u.t.Logf("%s %s", time.Now().Format("15:04:05.000"), what)
	u.clients.During(what, false)
}

// replace stops a node's daemon, as a package does, and starts another version of it.
func (u *upgrade) replace(node, program string) {
	u.t.Helper()
	u.stopFor(node, program)()
	u.wantBack(node)
}

// stopFor stops a node's daemon, and returns a function that starts the given program in its place.
func (u *upgrade) stopFor(node, program string) (start func()) {
	u.t.Helper()
	version := strings.Fields(harness.Run(u.t, program, "--version"))
	u.during(fmt.Sprintf("%s moves to %s", node, version[len(version)-1]))
	u.Refresh(u.t)
	pid, begin, was := u.Node(u.t, node).PID, time.Now(), u.programOf(node)
	if err := unix.Kill(pid, unix.SIGTERM); err != nil {
		u.t.Fatal(err)
	}
	harness.Eventually(u.t, time.Minute, "the daemon of "+node+" stops", func() error {
		if unix.Kill(pid, 0) == nil {
			return errors.New("it runs")
		}
		return nil
	})
	return func() {
		// A daemon programs the data plane before it is ready, so its version counts from its launch.
		launched := time.Now()
		u.moved[node] = append(u.moved[node], move{launched, program == u.old})
		harness.Run(u.t, program, "dev", "start", "--name", u.Name, node)
		if was != u.old && program == u.old {
			u.downgrades = append(u.downgrades, downtime{launched, time.Now()})
		}
		u.slow[node] = time.Since(begin) > oldTimeout
		if was == u.old || program == u.old {
			u.downtimes[node] = append(u.downtimes[node], downtime{begin, time.Now()})
		}
	}
}

// wantBack waits until all managers see a restarted node as ready.
func (u *upgrade) wantBack(node string) {
	u.t.Helper()
	u.Refresh(u.t)
	u.slow[node] = u.slow[node] && slices.ContainsFunc(u.ByRole("manager"), func(m string) bool { return u.programOf(m) == u.old })
	for _, m := range u.ByRole("manager") {
		u.WantReady(u.t, m, node)
	}
}

// downtime is a period without a daemon.
type downtime struct{ from, until time.Time }

// move records when a node switched programs, and whether to the old one.
type move struct {
	at  time.Time
	old bool
}

// ranOld reports whether a node ran the old version at a time in harness.TimeFormat.
func (u *upgrade) ranOld(node, at string) bool {
	old := true
	for _, m := range u.moved[node] {
		if at >= m.at.UTC().Format(harness.TimeFormat) {
			old = m.old
		}
	}
	return old
}

// wantNames waits until DNS on each node returns the addresses of the running tasks.
func (u *upgrade) wantNames() {
	u.t.Helper()
	for _, n := range u.Nodes {
		id := u.containerOf(n.Name, "ask-web")
		harness.Eventually(u.t, 30*time.Second, n.Name+" knows the tasks of web", func() error {
			m := u.ByRole("manager")[0]
			var want []string
			up, err := u.Running(u.t, m, "web")
			for _, one := range up {
				addr, addrErr := u.TryDocker(u.t, 20*time.Second, m, "inspect", "--type", "task", "--format",
					`{{range .NetworksAttachments}}{{if eq .Network.Spec.Name "back"}}{{index .Addresses 0}}{{end}}{{end}}`, one.ID)
				err = errors.Join(err, addrErr)
				addr, _, _ = strings.Cut(addr, "/")
				want = append(want, addr)
			}
			out, askErr := u.TryDocker(u.t, 20*time.Second, n.Name, "exec", id, "/bin/testapp", "resolve", "tasks.web")
			got := strings.Fields(out)
			slices.Sort(got)
			slices.Sort(want)
			if err := errors.Join(err, askErr); err != nil || len(want) != webReplicas || !slices.Equal(got, want) {
				return fmt.Errorf("want %v, %w", want, harness.Unexpected(fmt.Sprint(got), err))
			}
			return nil
		})
	}
}

func (u *upgrade) wantLeader() (leader string) {
	u.t.Helper()
	harness.Eventually(u.t, time.Minute, "there is a leader", func() error {
		var err error
		leader, err = u.Leader(u.t, u.ByRole("manager")[0])
		return err
	})
	return leader
}

// lead makes one of three managers the leader. The old version would lose every election because of its longer
// timeout, so the third manager is made to miss a change before the leader stops.
func (u *upgrade) lead(node string) {
	u.t.Helper()
	if leader := u.wantLeader(); leader != node {
		third := slices.DeleteFunc(u.ByRole("manager"), func(m string) bool { return m == leader || m == node })[0]
		leaders := u.programOf(leader)
		startThird := u.stopFor(third, u.programOf(third))
		u.change(leader, "node", "update", "--label-add", "followed="+leader, node)
		startLeader := u.stopFor(leader, leaders)
		startThird()
		u.change(node, "node", "update", "--label-add", "followed=", node)
		startLeader()
		u.wantBack(third)
		u.wantBack(leader)
	}
	if leader := u.wantLeader(); leader != node {
		u.t.Errorf("%s leads instead of %s", leader, node)
	}
	u.during(node + " leads")
}

// programOf returns the program that a node's daemon runs.
func (u *upgrade) programOf(node string) string {
	path, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", u.Node(u.t, node).PID))
	if err != nil {
		u.t.Fatal(err)
	}
	return path
}

// electionError matches the errors of a request that is made during or just after an election.
var electionError = regexp.MustCompile(`(?i)leader|update out of sequence|Unavailable|deadline ?exceeded`)

// change runs a docker command that changes the swarm. It retries after an electionError, since the test causes elections.
func (u *upgrade) change(m string, args ...string) {
	u.t.Helper()
	harness.Eventually(u.t, time.Minute, m+": docker "+strings.Join(args, " "), func() error {
		_, err := u.TryDocker(u.t, 20*time.Second, m, args...)
		switch {
		case err == nil:
		case electionError.MatchString(err.Error()):
			u.t.Logf("%s: retrying docker %s: %v", m, strings.Join(args, " "), err)
		default:
			u.t.Fatalf("%s: docker %s: %v", m, strings.Join(args, " "), err)
		}
		return err
	})
}

// wantUpdated waits until all tasks of web have an environment variable.
func (u *upgrade) wantUpdated(m, env string) {
	u.t.Helper()
	harness.Eventually(u.t, 90*time.Second, "all tasks of web have "+env, func() error {
		status, err := u.TryDocker(u.t, 20*time.Second, m, "service", "inspect",
			"--format", "{{.UpdateStatus.State}} {{.UpdateStatus.Message}}", "web")
		if err != nil || !strings.HasPrefix(status, "completed") {
			return harness.Unexpected(status, err)
		}
		up, err := u.Running(u.t, m, "web")
		if err != nil || len(up) != webReplicas {
			return harness.Unexpected(fmt.Sprint(up), err)
		}
		for _, one := range up {
			out, err := u.TryDocker(u.t, 20*time.Second, m, "inspect", "--type", "task", "--format", "{{.Spec.ContainerSpec.Env}}", one.ID)
			if err != nil || !strings.Contains(out, env) {
				return fmt.Errorf("%s: %w", one.Name, harness.Unexpected(out, err))
			}
		}
		return nil
	})
}

// untouched lists the running containers of a node with their PIDs, except those of web, which the test updates.
func (u *upgrade) untouched(node string) string {
	u.t.Helper()
	var lines []string
	for id := range strings.FieldsSeq(u.Docker(u.t, node, "ps", "-q", "--no-trunc")) {
		line, err := u.TryDocker(u.t, 20*time.Second, node, "inspect",
			"--format", "{{.Name}} {{.State.Pid}} {{.State.StartedAt}} {{.RestartCount}}", id)
		if err == nil && !strings.HasPrefix(line, "/web.") { // it may have exited meanwhile
			lines = append(lines, strings.TrimSpace(line))
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// wantSameStates waits until all managers are at the same log index, and checks that their states are equal.
func (u *upgrade) wantSameStates() {
	u.t.Helper()
	key, err := age.GenerateX25519Identity()
	if err != nil {
		u.t.Fatal(err)
	}
	managers := u.ByRole("manager")
	states, indexes := make([]*api.Snapshot, len(managers)), make([]uint64, len(managers))
	harness.Eventually(u.t, time.Minute, "all managers are at the same log index", func() error {
		for i, m := range managers {
			if indexes[i], states[i], err = u.state(m, key); err != nil {
				return fmt.Errorf("%s: %w", m, err)
			}
		}
		if slices.Max(indexes) != slices.Min(indexes) {
			return fmt.Errorf("got %v", indexes)
		}
		return nil
	})
	for i, m := range managers[1:] {
		if d := cmp.Diff(states[0].GetStore(), states[i+1].GetStore(), protocmp.Transform()); d != "" {
			u.t.Errorf("at index %d, %s (-) and %s (+) have different states:\n%s", indexes[0], managers[0], m, d)
		}
	}
}

// state returns one manager's log index and state.
func (u *upgrade) state(m string, key *age.X25519Identity) (uint64, *api.Snapshot, error) {
	cmd := exec.CommandContext(u.t.Context(), u.now, "-H", "unix://"+u.Node(u.t, m).Socket, "backup", "create", "-r", key.Recipient().String())
	var errs bytes.Buffer
	cmd.Stderr = &errs
	sealed, err := cmd.Output()
	if err != nil {
		return 0, nil, fmt.Errorf("%w: %s", err, &errs)
	}
	r, err := age.Decrypt(bytes.NewReader(sealed), key)
	if err != nil {
		return 0, nil, err
	}
	data, err := io.ReadAll(r)
	if err != nil {
		return 0, nil, err
	}
	info, state, err := statebackup.Parse(data)
	return info.Index, state, err
}

// containerOf returns the running container of a service on a node.
func (u *upgrade) containerOf(node, service string) string {
	u.t.Helper()
	id := u.Docker(u.t, node, "ps", "-q", "--filter", "name=^/"+service+"\\.")
	if len(strings.Fields(id)) != 1 {
		u.t.Fatalf("%s has containers %q of %s", node, id, service)
	}
	return id
}

// wantOldContainers runs the usual commands on containers that the old version created, after its programs were
// removed.
func (u *upgrade) wantOldContainers() {
	t := u.t
	for _, n := range u.Nodes {
		if out := u.Docker(t, n.Name, "exec", "plain", "cat", "/own/file"); out != "from the old version" {
			t.Errorf("%s: the volume of the plain container has %q", n.Name, out)
		}
		id := u.containerOf(n.Name, "vault")
		if out := u.Docker(t, n.Name, "exec", id, "cat", "/run/secrets/word"); out != "a secret" {
			t.Errorf("%s: the secret is %q", n.Name, out)
		}
		for _, service := range []string{"ask-web", "ask-vault"} {
			id := u.containerOf(n.Name, service)
			u.Docker(t, n.Name, "kill", "--signal", "TERM", id)
			u.Docker(t, n.Name, "wait", id)
			u.wantAnswered(n.Name, service, u.Docker(t, n.Name, "logs", id))
		}
		u.Docker(t, n.Name, "restart", "-t", "5", "plain")
		u.Docker(t, n.Name, "exec", "plain", "cat", "/own/file")
		u.Docker(t, n.Name, "stop", "plain")
		u.Docker(t, n.Name, "rm", "plain")
	}
	m := u.ByRole("manager")[0]
	if out := u.Docker(t, m, "service", "ls", "--filter", "name=once", "--format", "{{.Replicas}}"); !strings.Contains(out, "2/2 completed") {
		t.Errorf("the job is %s", out)
	}
	u.Docker(t, m, "service", "rm", "vault", "talk", "once", "ask-web", "ask-vault")
	for _, n := range u.Nodes {
		harness.Eventually(t, time.Minute, "the old containers of "+n.Name+" are gone", func() error {
			out := u.Docker(t, n.Name, "ps", "-a", "--format", "{{.Names}}")
			for line := range strings.Lines(out) {
				if !strings.HasPrefix(line, "web.") {
					return harness.Unexpected(out, nil)
				}
			}
			return nil
		})
	}
}

// wantSettled waits until every node gets all responses for longer than the request timeout; failures count from then
// on. This precedes the upgrade. In the old version, a task can send to a node that does not know it yet, which on an
// encrypted network stalls it for 5 s.
func (u *upgrade) wantSettled() {
	u.t.Helper()
	var nodes errgroup.Group
	for _, n := range u.Nodes {
		for service, url := range map[string]string{"ask-web": "http://web/", "ask-vault": "http://vault/"} {
			id := u.containerOf(n.Name, service)
			nodes.Go(func() error {
				var out string
				var err error
				for range 3 {
					out, err = u.TryDocker(u.t, time.Minute, n.Name, "exec", id, "/bin/testapp", "load", url, "6s", "10")
					if err == nil && strings.Contains(out, " 0 failed") {
						return nil
					}
					u.t.Logf("%s, %s has not settled: %s, %v", n.Name, service, out, err)
				}
				return fmt.Errorf("%s, %s: %w", n.Name, service, harness.Unexpected(out, err))
			})
		}
	}
	if err := nodes.Wait(); err != nil {
		u.t.Fatal(err)
	}
	u.counted = time.Now()
}

// wantAnswered checks that all counted requests by name succeeded, except for two bugs of the old version on the node:
// its daemon serves DNS itself, so lookups fail while it is down; and it aborts some connections (see maxOldFailures).
func (u *upgrade) wantAnswered(node, service, report string) {
	u.t.Helper()
	total, failures, _ := strings.Cut(report, "\n")
	u.t.Logf("%s, %s: %s", node, service, total)
	if !strings.Contains(total, " requests, ") {
		u.t.Errorf("%s, %s: %s", node, service, report)
	}
	aborts := 0
	for line := range strings.Lines(failures) {
		at, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		if at < u.counted.UTC().Format(harness.TimeFormat) {
			continue
		}
		excused := slices.ContainsFunc(u.downtimes[node], func(a downtime) bool {
			return strings.Contains(text, ": lookup ") && at >= a.from.UTC().Format(harness.TimeFormat) &&
				at <= a.until.UTC().Format(harness.TimeFormat)
		})
		switch {
		case excused:
		case strings.Contains(text, "software caused connection abort") && u.ranOld(node, at) && aborts < maxOldFailures:
			aborts++
			u.t.Logf("%s, %s: %s", node, service, strings.TrimSpace(line))
		default:
			u.t.Errorf("%s, %s: %s", node, service, strings.TrimSpace(line))
		}
	}
}

// downgrading reports whether, at a time in harness.TimeFormat, an old daemon was taking over from a new one.
func (u *upgrade) downgrading(at string) bool {
	return slices.ContainsFunc(u.downgrades, func(d downtime) bool {
		return at >= d.from.UTC().Format(harness.TimeFormat) && at <= d.until.UTC().Format(harness.TimeFormat)
	})
}

// report logs the number of requests and fails the test for each lost one, except for resets by two bugs of the old
// version: see maxOldFailures; and it replaces a task's firewall rules in two steps when it takes over from a new one.
func (u *upgrade) report() {
	total := u.clients.Total()
	u.t.Logf("%d requests to the published port, %d lost", total.Sent, total.Lost)
	lost := total.Lost
	failures := slices.DeleteFunc(slices.Clone(u.clients.Failures()), func(line string) bool {
		at, _, _ := strings.Cut(line, " ")
		if !u.downgrading(at) || !strings.HasSuffix(line, "connection reset by peer") {
			return false
		}
		u.t.Log(line)
		lost--
		return true
	})
	for _, line := range failures {
		at, _, _ := strings.Cut(line, " ")
		byOld := slices.ContainsFunc(u.Nodes, func(n harness.Node) bool {
			return u.ranOld(n.Name, at) && strings.HasSuffix(line, n.Addr+":8080: read: connection reset by peer")
		})
		if byOld && lost <= maxOldFailures {
			u.t.Log(line)
		} else {
			u.t.Error(line)
		}
	}
}

// wantNoDamage checks that no daemon mistook another version's data for corruption.
func (u *upgrade) wantNoDamage() {
	for _, n := range u.Nodes {
		log, err := os.ReadFile(filepath.Join(n.Dir, "daemon.log"))
		if err != nil {
			u.t.Fatal(err)
		}
		for line := range strings.Lines(string(log)) {
			if strings.Contains(line, "damaged") {
				u.t.Errorf("%s: %s", n.Name, line)
			}
		}
	}
}
