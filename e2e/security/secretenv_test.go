package security

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/control/statebackup"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/raftstore"
)

// secretEnvStack has processes that each write a digest of the secret variables to a file in /seen.
const secretEnvStack = `
services:
  web:
    image: IMAGE
    entrypoint: [sh, /digest]
    command: [command, sleep, "999"]
    user: "1000"
    environment:
      PLAIN: ${PLAIN:?}
      MOVED: ${STORED:?}
    secrets: [named]
    configs: [digest]
    volumes: ["data:/data"]
    tmpfs: ["/seen:mode=1777"]
    healthcheck: {test: [CMD, sh, /digest, health], interval: 500ms}
    stop_grace_period: 100ms
    deploy:
      placement: {constraints: [node.hostname==w1]}
      update_config: {order: start-first, monitor: 1s}
      labels:
        skep.secret.env: NAMED=named, MOVED
        skep.userns: auto
        skep.post-start: sh /digest hook
        skep.backup: 0 0 1 1 *
        skep.backup.dump: sh /digest dump
        skep.backup.test: test -z "$$NAMED$$MOVED"
secrets:
  named: {file: named.txt}
configs:
  digest: {file: digest.sh}
volumes:
  data:
`

const digestScript = `printf '%s|%s' "$NAMED" "$MOVED" | busybox sha256sum | busybox tee /seen/$1; shift; exec "$@"`

// secretEnv is a stack with random values in secret variables, and in a plain one as the control.
type secretEnv struct {
	*harness.Project

	named, moved, plain string
	// hidden has every value that a secret variable has had.
	hidden []string
}

// TestSecretVariables checks that all processes of a task get its secret variables, and that nothing else has their values.
func TestSecretVariables(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	e := &secretEnv{Project: s.NewProject(t, "wp", secretEnvStack), named: rand.Text(), moved: rand.Text() + " $x\n", plain: rand.Text()}
	e.hidden = []string{e.named, e.moved}
	e.Write(t, "named.txt", e.named+"\n")
	e.Write(t, "digest.sh", digestScript)
	e.Write(t, ".env", "PLAIN="+e.plain)
	if out, err := e.Skep(t, "", "env", "set", "wp", "STORED="+e.moved); err != nil {
		t.Fatal(out, err)
	}
	e.Must(t, "", "volume target add nas "+t.TempDir()+" -o recovery.key")
	e.wantHidden(t, "the plan", e.output(t, "deploy --resolve-image never --plan"), false)
	e.wantHidden(t, "the deployment's output", e.output(t, harness.DeployAndWait), false)

	e.wantSeen(t, "command", "health", "hook")
	e.Must(t, "", "run wp_web -- run", e.digest())
	e.Must(t, "", "volume backup wp_web", "succeeded")
	e.wantSeen(t, "dump")
	e.Must(t, "", "volume test wp_web", "succeeded")
	e.wantExecFileInExecRoot(t)

	task := e.TaskID(t, "web")
	s.Dev(t, "kill", "w1")
	s.Dev(t, "start", "w1")
	s.Refresh(t)
	e.wantSeen(t, "command")
	e.Must(t, "", "exec wp_web busybox rm /seen/health")
	e.Must(t, "", "exec wp_web sh /digest exec", e.digest())
	e.wantSeen(t, "health")
	if e.TaskID(t, "web") != task {
		t.Error("the restart of the daemon has replaced the task")
	}

	e.named = rand.Text()
	e.hidden = append(e.hidden, e.named)
	e.Must(t, e.named, "secret rotate wp_named")
	e.wantSeen(t, "command", "health", "hook")
	e.wantUnusableValueRejected(t)

	e.wantHidden(t, "the responses to a viewer", e.viewerResponses(t), false)
	e.wantHidden(t, "what an admin reads", e.output(t, "history wp_web --json", "history wp --json", "events --json", "audit ls --all --json",
		"explain wp_web", "logs wp", "deploy --resolve-image never --plan"), false)
	e.wantHidden(t, "the state, without secrets and stored variables", e.backedUpState(t), true)
	tasks, containers := workerRecords(t, filepath.Join(s.Node(t, "w1").Dir, "data"))
	e.wantHidden(t, "the worker's task database", tasks, true)
	e.wantHidden(t, "the worker's container records", containers, true)
	for _, n := range s.Nodes { // with the logs of daemons and containers, and the audit log
		wantNowhere(t, n.Dir, e.markers())
	}
}

func (e *secretEnv) digest() string {
	return fmt.Sprintf("%x  -\n", sha256.Sum256([]byte(e.named+"|"+e.moved)))
}

// wantSeen waits until some processes of the running task have had the current values.
func (e *secretEnv) wantSeen(t *testing.T, processes ...string) {
	t.Helper()
	for _, name := range processes {
		e.WantFiles(t, "web", e.digest(), "/seen/"+name)
	}
}

// output runs commands that must succeed, and returns all that they have printed.
func (e *secretEnv) output(t *testing.T, commands ...string) (all string) {
	t.Helper()
	for _, command := range commands {
		out, err := e.Skep(t, "", strings.Fields(command)...)
		if err != nil {
			t.Fatalf("skep %s: %v\n%s", command, err, out)
		}
		all += out
	}
	return all
}

// markers returns the hidden values, as text and as JSON encodes bytes.
func (e *secretEnv) markers() (list [][]byte) {
	for _, value := range e.hidden {
		random := []byte(value[:24])
		list = append(list, random, base64.StdEncoding.AppendEncode(nil, random))
	}
	return list
}

// wantHidden checks that a text has no secret value. With control, it must have the value of the plain variable.
func (e *secretEnv) wantHidden(t *testing.T, what, text string, control bool) {
	t.Helper()
	for _, marker := range e.markers() {
		if i := strings.Index(text, string(marker)); i >= 0 {
			t.Errorf("%s: a secret value follows %q", what, text[max(0, i-200):i])
		}
	}
	if control && !strings.Contains(text, e.plain) {
		t.Errorf("%s: the plain variable is missing too, so the search proves nothing", what)
	}
}

// wantUnusableValueRejected rotates a secret to a value that no variable can have.
func (e *secretEnv) wantUnusableValueRejected(t *testing.T) {
	t.Helper()
	e.Docker(t, "m1", "service", "update", "--detach", "--no-resolve-image", "--update-order", "stop-first", "wp_web")
	task := e.TaskID(t, "web")
	_, _ = e.Skep(t, e.named+"\x00", "secret", "rotate", "wp_named") // it may wait for the update, which fails
	harness.Eventually(t, 30*time.Second, "the new task is rejected", func() error {
		return harness.Contains(e.Docker(t, "m1", "service", "ps", "--no-trunc", "wp_web"),
			"secret wp_named cannot be the variable NAMED, because it has a NUL byte")
	})
	if e.TaskID(t, "web") != task {
		t.Error("the old task has stopped")
	}
}

// wantExecFileInExecRoot checks where the shim writes the file with the environment of an exec, which it removes at once.
func (e *secretEnv) wantExecFileInExecRoot(t *testing.T) {
	t.Helper()
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	if _, err := unix.InotifyAddWatch(fd, filepath.Join(e.ExecRoot(t, "w1"), "c"), unix.IN_CREATE); err != nil {
		t.Fatal(err)
	}
	e.Must(t, "", "exec wp_web sh /digest exec", e.digest())
	events := make([]byte, 64<<10)
	if n, err := unix.Read(fd, events); err != nil || !bytes.Contains(events[:n], []byte("runc-process")) {
		t.Errorf("the file of an exec was not created in the exec root: %v", err)
	}
}

// viewerResponses returns what a viewer gets from each GET route that the reference lists for viewers.
func (e *secretEnv) viewerResponses(t *testing.T) (all string) {
	t.Helper()
	e.Must(t, "", "user add vic -o vic.dockercontext")
	harness.Run(t, "docker", "--config", e.Dir, "context", "import", "vic", filepath.Join(e.Dir, "vic.dockercontext"))
	certs, host, _ := strings.Cut(strings.TrimSpace(harness.Run(t, "docker", "--config", e.Dir, "context", "inspect", "vic",
		"--format", "{{.Storage.TLSPath}}/docker {{.Endpoints.docker.Host}}")), " tcp://")
	lan := e.NewExternalHost(t)
	get := func(path string) (string, error) {
		return harness.Try(t, time.Minute, "nsenter", "--net="+lan.NetNS, "curl", "-sS", "--max-time", "2", "--noproxy", "*",
			"--cacert", certs+"/ca.pem", "--cert", certs+"/cert.pem", "--key", certs+"/key.pem", "https://"+host+path)
	}
	harness.Eventually(t, 30*time.Second, "the viewer has access", func() error {
		out, _ := get("/skep/v1/whoami")
		return harness.Contains(out, "user vic")
	})
	task := e.TaskID(t, "web")
	container := e.Docker(t, "w1", "ps", "-q", "--filter", "label=com.docker.swarm.task.id="+task)
	fill := strings.NewReplacer("services/{id}", "services/wp_web", "tasks/{id}", "tasks/"+task, "secrets/{id}", "secrets/wp_named",
		"containers/{name...}", "containers/"+container, "nodes/{id}", "nodes/w1", "stacks/{name}", "stacks/wp",
		"/logs", "/logs?stdout=1&stderr=1", "/stats", "/stats?stream=0")
	reference := harness.Run(t, "cat", "../../docs/reference/api.md", "../../docs/reference/skep-api.md")
	for _, row := range regexp.MustCompile("(?m)^\\| `GET (\\S+)` \\| viewer").FindAllStringSubmatch(reference, -1) {
		if path := fill.Replace(row[1]); !strings.Contains(path, "{") {
			out, _ := get(path) // streams end with the timeout
			all += "\nGET " + path + "\n" + out
		}
	}
	return all
}

// backedUpState returns the content of a state backup, without the records that exist to keep secret values.
func (e *secretEnv) backedUpState(t *testing.T) string {
	t.Helper()
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	e.Must(t, "", "backup create -r "+key.Recipient().String()+" -o state.age")
	sealed := mustRead(t, filepath.Join(e.Dir, "state.age"))
	e.wantHidden(t, "the state backup", string(sealed), false)
	r, err := age.Decrypt(bytes.NewReader(sealed), key)
	if err != nil {
		t.Fatal(err)
	}
	data, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	_, state, err := statebackup.Parse(data)
	if err != nil {
		t.Fatal(err)
	}
	store := state.GetStore()
	store.Secrets = nil
	store.Resources = slices.DeleteFunc(store.Resources, func(r *api.Resource) bool { return r.GetKind() == model.VariablesKind })
	data, err = proto.Marshal(store)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// workerRecords returns the decrypted records of a node's tasks and containers.
func workerRecords(t *testing.T, dataRoot string) (tasks, containers string) {
	t.Helper()
	swarm := filepath.Join(t.TempDir(), "swarm")
	harness.Run(t, "cp", "-r", filepath.Join(dataRoot, "swarm"), swarm) // the daemon locks its database
	keys := harness.TaskKeys(t, dataRoot)
	open := func(record []byte) string {
		plain, _ := raftstore.Open(record, keys...) // not every value is encrypted
		return string(plain)
	}
	db, err := bbolt.Open(filepath.Join(swarm, "worker", "tasks.db"), 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if err := db.View(func(tx *bbolt.Tx) error {
		all := tx.Bucket([]byte("v1")).Bucket([]byte("tasks"))
		return all.ForEachBucket(func(id []byte) error {
			return all.Bucket(id).ForEach(func(_, record []byte) error { tasks += open(record); return nil })
		})
	}); err != nil {
		t.Fatal(err)
	}
	paths, _ := filepath.Glob(filepath.Join(dataRoot, "records", "containers", "*.json"))
	for _, path := range paths {
		var record struct{ Sealed []byte }
		if data, err := os.ReadFile(path); err == nil && json.Unmarshal(data, &record) == nil {
			containers += open(record.Sealed)
		}
	}
	return tasks, containers
}

func mustRead(t *testing.T, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}
