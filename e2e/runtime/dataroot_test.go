package runtime

import (
	"bytes"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
	"github.com/skep-dev/skep/internal/sim/seed"
)

// TestDataRoot damages each file in the data root in every way, and compares the outcome with
// docs/format/data-root.md. Unrelated files are damaged together, to save daemon starts.
func TestDataRoot(t *testing.T) {
	t.Parallel()
	r := newDataRoot(t)
	for _, d := range damages() {
		if !t.Run(d.name, func(t *testing.T) { r.testDamage(t, d) }) {
			return // the next one would damage what this one left
		}
	}
	r.Start(t, r.args...)
	r.WantPIDs(t, 5)
}

// dataRoot is a daemon with data in each of its files.
type dataRoot struct {
	*harness.Daemon
	args   []string
	older  map[string][]byte // an earlier copy of its files
	random *rand.Rand
}

// newDataRoot returns a stopped daemon with a swarm, a service and standalone containers.
func newDataRoot(t *testing.T) *dataRoot {
	t.Helper()
	port := harness.FreePort(t)
	r := &dataRoot{
		Daemon: harness.NewDaemon(t), args: []string{"--listen-addr", port, "--advertise-addr", port},
		random: rand.New(rand.NewPCG(seed.For(t), 0)),
	}
	r.Start(t, r.args...)
	startService(t, r.Daemon)
	r.Docker(t, "run", "-d", "--name", "plain", "-v", "vol:/data", testimage.V1, "log")
	r.testSocketRemoved(t)
	r.Stop(t, syscall.SIGTERM)
	r.older = r.files(t)

	r.Start(t, r.args...)
	r.Docker(t, "run", "-d", "--name", "later", "-v", "latevol:/data", testimage.V1)
	r.Docker(t, "run", "--name", "ended", testimage.V1, "exit", "0")
	r.Docker(t, "swarm", "ca", "--rotate", "--quiet")
	r.WantPIDs(t, 5)
	r.Stop(t, syscall.SIGTERM)
	return r
}

// testSocketRemoved checks that the daemon recreates its socket.
func (r *dataRoot) testSocketRemoved(t *testing.T) {
	t.Helper()
	if err := os.Remove(r.Socket()); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, 20*time.Second, "the removed socket is recreated", func() error {
		_, err := harness.Try(t, 5*time.Second, "docker", "-H", "unix://"+r.Socket(), "info")
		return err
	})
	if log, err := os.ReadFile(r.Log); err != nil || !strings.Contains(string(log), "the API socket was removed") {
		t.Errorf("the log does not mention the socket, %v", err)
	}
}

// damage is a kind of file corruption.
type damage struct {
	name string
	// of returns the damaged content, or false if the file is deleted.
	of func(whole, older []byte, random *rand.Rand) ([]byte, bool)
}

func damages() []damage {
	return []damage{
		{"cut", func(whole, _ []byte, _ *rand.Rand) ([]byte, bool) { return whole[:len(whole)/2], true }},
		{"emptied", func([]byte, []byte, *rand.Rand) ([]byte, bool) { return nil, true }},
		{"one bit", func(whole, _ []byte, random *rand.Rand) ([]byte, bool) {
			data := bytes.Clone(whole)
			if len(data) > 0 {
				data[random.IntN(len(data))] ^= 1 << random.IntN(8)
			}
			return data, true
		}},
		{"removed", func([]byte, []byte, *rand.Rand) ([]byte, bool) { return nil, false }},
		{"older copy", func(whole, older []byte, _ *rand.Rand) ([]byte, bool) {
			if older == nil {
				return whole, true
			}
			return older, true
		}},
	}
}

// testDamage applies one kind of damage to all files over three starts: one half, the other half, from which the first
// is repaired, and the files that the node needs to participate in its swarm.
func (r *dataRoot) testDamage(t *testing.T, d damage) {
	turns := map[int][]string{}
	files := r.files(t)
	for file, outcome := range r.outcomes(t, files) {
		switch {
		case strings.HasPrefix(file, "swarm/raft/"), strings.HasPrefix(file, "volumes/"), outcome == "data" &&
			strings.HasPrefix(file, "containerd/"):
			// These have tests of their own, in packages and in TestManagersReplaced.
		case outcome == "swarm":
			turns[2] = append(turns[2], file)
		case strings.HasPrefix(file, "records/"), strings.HasPrefix(file, "swarm/certificates/"), file == "swarm/state.json",
			file == "swarm/worker/tasks.db":
			turns[1] = append(turns[1], file)
		default:
			turns[0] = append(turns[0], file)
		}
	}
	if len(turns[0]) < 12 || len(turns[1]) < 3 || len(turns[2]) < 1 {
		t.Fatalf("files are missing: %v", turns)
	}
	for turn := range 3 {
		slices.Sort(turns[turn])
		head := r.auditHead(t)
		for _, file := range turns[turn] {
			data, there := d.of(files[file], r.older[file], r.random)
			r.put(t, file, data, there)
		}
		t.Logf("%s: %s", d.name, regexp.MustCompile(`[0-9a-f]{64}`).ReplaceAllString(strings.Join(turns[turn], " "), "ID"))
		r.Start(t, r.args...)
		r.wantContainers(t)
		r.wantSwarm(t, turn == 2)
		if turn == 0 {
			r.wantImages(t)
			r.wantAudit(t, head)
		}
		r.Stop(t, syscall.SIGTERM)
		if turn == 2 {
			for _, file := range turns[turn] {
				r.put(t, file, files[file], true)
			}
		}
		files = r.files(t) // repaired files may have changed
	}
}

// put writes or removes a file.
func (r *dataRoot) put(t *testing.T, file string, data []byte, there bool) {
	t.Helper()
	name := filepath.Join(r.DataRoot(), file)
	err := os.Remove(name)
	if there {
		err = os.WriteFile(name, data, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// wantContainers checks that all standalone containers and volumes are listed and can be managed.
func (r *dataRoot) wantContainers(t *testing.T) {
	t.Helper()
	names := strings.Fields(r.Docker(t, "ps", "-a", "--format", "{{.Names}}"))
	for _, want := range []string{"plain", "later", "ended"} {
		if !slices.Contains(names, want) {
			t.Errorf("the container %s is not among %q", want, names)
		}
	}
	if volumes := r.Docker(t, "volume", "ls", "-q"); volumes != "latevol\nvol" {
		t.Errorf("the volumes are %q", volumes)
	}
	r.Docker(t, "restart", "-t", "0", "plain")
	harness.Eventually(t, 10*time.Second, "the container's log continues", func() error {
		return harness.Contains(r.Docker(t, "logs", "plain"), "line ")
	})
	if hosts := r.Docker(t, "exec", "plain", "cat", "/etc/hosts"); !strings.Contains(hosts, "localhost") {
		t.Errorf("a container's hosts are %q", hosts)
	}
}

// wantSwarm checks that the node participates in its swarm or, if that is optional, reports why not.
func (r *dataRoot) wantSwarm(t *testing.T, mayStayOut bool) {
	t.Helper()
	harness.Eventually(t, 20*time.Second, "the node participates in its swarm or reports why not", func() error {
		state := r.Docker(t, "info", "--format", "{{.Swarm.LocalNodeState}} {{.Swarm.Error}}")
		if reason, failed := strings.CutPrefix(state, "error"); failed && mayStayOut && strings.TrimSpace(reason) != "" {
			return nil
		}
		if !strings.HasPrefix(state, "active") {
			return harness.Unexpected(state, nil)
		}
		out, err := harness.Try(t, 10*time.Second, "docker", "-H", "unix://"+r.Socket(), "service", "ls", "--format", "{{.Name}}")
		if err != nil {
			return err
		}
		return harness.Contains(out, "web")
	})
}

// wantImages checks that damaged images are unlisted and logged, and work after being loaded again.
func (r *dataRoot) wantImages(t *testing.T) {
	t.Helper()
	if left := r.Docker(t, "images", "-q"); left == "" {
		if log, err := os.ReadFile(r.Log); err != nil || !strings.Contains(string(log), "damaged image removed") {
			t.Errorf("images were dropped without a log message, %v", err)
		}
	}
	r.Docker(t, "load", "-i", harness.Images(t))
	r.Docker(t, "run", "--rm", testimage.V1, "exit", "0")
	harness.Run(t, "docker", "-H", "unix://"+r.Socket(), "save", "-o", filepath.Join(t.TempDir(), "saved.tar"), testimage.V1)
}

// auditHead returns the newest record of the intact audit log.
func (r *dataRoot) auditHead(t *testing.T) string {
	t.Helper()
	out := harness.Run(t, harness.SkepBinary(t), "audit", "verify", "--data-root", r.DataRoot())
	_, head, ok := strings.Cut(strings.TrimSpace(out), "head ")
	if !ok {
		t.Fatalf("audit verify printed %q", out)
	}
	return head
}

// wantAudit checks that gaps in the audit log are detected and that logging continues. Then it resets the log for the
// next damage.
func (r *dataRoot) wantAudit(t *testing.T, head string) {
	t.Helper()
	if out, err := harness.Try(t, 20*time.Second, harness.SkepBinary(t), "audit", "verify", "--data-root", r.DataRoot(),
		"--expect", head); err == nil {
		t.Errorf("the damaged audit log is reported as intact: %s", out)
	}
	r.Docker(t, "volume", "create", "latevol")
	if out := harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+r.Socket(), "audit", "ls", "--tail", "1"); !strings.Contains(out,
		"volumes/create") {
		t.Errorf("the newest record is %q", out)
	}
	r.Stop(t, syscall.SIGTERM)
	if err := os.RemoveAll(filepath.Join(r.DataRoot(), "audit")); err != nil {
		t.Fatal(err)
	}
	r.Start(t, r.args...)
	r.Docker(t, "volume", "create", "latevol") // the first record
}

// files reads the files of the data root by relative name, except for volumes and the file systems of images and
// containers.
func (r *dataRoot) files(t *testing.T) map[string][]byte {
	t.Helper()
	files := map[string][]byte{}
	err := filepath.WalkDir(r.DataRoot(), func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && entry.Name() == "snapshots" {
			return fs.SkipDir
		}
		if !entry.Type().IsRegular() {
			return nil
		}
		rel, err := filepath.Rel(r.DataRoot(), name)
		if err == nil {
			files[filepath.ToSlash(rel)], err = os.ReadFile(name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// outcomes reads the expected outcome for each file from docs/format/data-root.md. A file without an outcome is an
// error, unless it was quarantined.
func (r *dataRoot) outcomes(t *testing.T, files map[string][]byte) map[string]string {
	t.Helper()
	page, err := os.ReadFile("../../docs/format/data-root.md")
	if err != nil {
		t.Fatal(err)
	}
	rows := regexp.MustCompile("(?m)^\\| `([^`]+)` \\| (repaired|recreated|swarm|data) \\|").FindAllStringSubmatch(string(page), -1)
	outcomes := map[string]string{}
	for _, file := range slices.Sorted(maps.Keys(files)) {
		if strings.Contains(file, ".damaged") || strings.HasSuffix(file, ".unreadable") {
			continue
		}
		i := slices.IndexFunc(rows, func(row []string) bool { return matches(row[1], file) })
		if i < 0 {
			t.Errorf("docs/format/data-root.md states no outcome for %s", file)
			continue
		}
		outcomes[file] = rows[i][2]
	}
	return outcomes
}

// matches reports whether a file matches a pattern, in which ** matches everything below a directory.
func matches(pattern, file string) bool {
	if dir, ok := strings.CutSuffix(pattern, "**"); ok {
		return strings.HasPrefix(file, dir)
	}
	ok, err := path.Match(pattern, file)
	return ok && err == nil
}
