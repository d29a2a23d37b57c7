package security

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestSecretsStayInMemory gives tasks secrets and configs with canary values, and checks that these appear nowhere
// else.
func TestSecretsStayInMemory(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	m := "m1"
	since := fmt.Sprint(time.Now().Unix())
	const secret, config = "canary-in-the-secret-4711", "canary-in-the-config-4712"
	s.Pipe(t, m, secret, "secret", "create", "--label", "kind=password", "pw", "-")
	s.Pipe(t, m, config+` {{secret "p"}} {{env "WHO"}} {{.Node.Platform.OS}} {{.Task.Slot}}`, "config", "create",
		"--template-driver", "golang", "conf", "-")
	s.Pipe(t, m, `{{config "/etc/app/conf"}}`, "secret", "create", "--template-driver", "golang", "both", "-")
	s.Docker(t, m, "service", "create", "--quiet", "--name", "app", "--env", "WHO={{.Service.Name}}",
		"--hostname", "{{.Service.Name}}-{{.Task.Slot}}",
		"--constraint", "node.role==worker", "--secret", "source=pw,target=p,uid=7,gid=8,mode=0440", "--secret", "both",
		"--config", "source=conf,target=/etc/app/conf,mode=0400", testimage.V1)
	if out := s.ExecInTask(t, m, "app", "sh", "-c",
		"cat /run/secrets/p; echo; stat -c '%u %g %a' /run/secrets/p; cat /etc/app/conf; echo; cat /run/secrets/both; echo; hostname"); out !=
		secret+"\n7 8 440\n"+config+" "+secret+" app linux 1\n"+config+` {{secret "p"}} {{env "WHO"}} {{.Node.Platform.OS}} {{.Task.Slot}}`+
			"\napp-1" {
		t.Errorf("the task sees\n%s", out)
	}
	if _, err := s.TryDocker(t, 20*time.Second, m, "secret", "rm", "pw"); err == nil ||
		!strings.Contains(err.Error(), "secret 'pw' is in use by the following service: app") {
		t.Errorf("removing a secret in use: %v", err)
	}
	canaries := func(text string) [][]byte {
		return [][]byte{[]byte(text), []byte(base64.StdEncoding.EncodeToString([]byte(text))[:20]), []byte(hex.EncodeToString([]byte(text)))}
	}
	forSecret, forAll := canaries(secret), append(canaries(secret), canaries(config)...)
	seen := s.Docker(t, m, "secret", "inspect", "pw", "both") + s.Docker(t, m, "service", "inspect", "app") +
		s.Docker(t, "w1", "inspect", s.Docker(t, "w1", "ps", "-q")) + s.Docker(t, m, "service", "ps", "--no-trunc", "app") +
		harness.Run(t, "curl", "-sS", "--unix-socket", s.Node(t, m).Socket, "http://x/v1.47/secrets", "http://x/v1.47/services",
			"http://x/v1.47/tasks")
	for _, n := range s.Nodes {
		seen += s.Docker(t, n.Name, "events", "--since", since, "--until", fmt.Sprint(time.Now().Unix()+1), "--format", "{{json .}}")
	}
	for _, c := range forSecret {
		if bytes.Contains([]byte(seen), c) {
			t.Errorf("the API reveals %s", c)
		}
	}
	for _, n := range s.Nodes {
		wantNowhere(t, n.Dir, forAll)
	}
	// An exited task keeps no secret, even while its container still exists.
	id := s.Docker(t, "w1", "ps", "-q", "--no-trunc")
	mounted := func() bool {
		mounts, err := os.ReadFile(fmt.Sprintf("/proc/%d/mounts", s.Node(t, "w1").PID))
		if err != nil {
			t.Fatal(err)
		}
		return bytes.Contains(mounts, []byte("/f/"+id+" "))
	}
	if !mounted() {
		t.Error("the secrets of a running task are not on a file system of their own")
	}
	s.Docker(t, "w1", "kill", id)
	harness.Eventually(t, 20*time.Second, "the memory of the secrets is gone", func() error {
		if mounted() {
			return errors.New("it is mounted")
		}
		return nil
	})
	if out := s.Docker(t, "w1", "ps", "-aq", "--no-trunc"); !strings.Contains(out, id) {
		t.Errorf("the container is gone, so the test proves nothing: %s", out)
	}
	// A task that cannot be created reports the reason without revealing the secret.
	s.Pipe(t, m, secret+` {{secret "absent"}}`, "secret", "create", "--template-driver", "golang", "broken", "-")
	s.Docker(t, m, "service", "create", "--detach", "--name", "sick", "--restart-condition", "none", "--secret", "broken", testimage.V1)
	harness.Eventually(t, 30*time.Second, "the template error is reported", func() error {
		out := s.Docker(t, m, "service", "ps", "--no-trunc", "sick")
		if strings.Contains(out, secret) {
			t.Fatalf("the error reveals the secret: %s", out)
		}
		return harness.Contains(out, "expand secret broken: template, line 1: secret target absent not found")
	})
	for what, c := range map[string]struct{ input, want string }{
		"driver":   {"x", `plugin "nosuch" not found`},
		"size":     {strings.Repeat("x", 500*1024), "secret data must be larger than 0 and less than 512000 bytes"},
		"template": {"{{", "template, line 1: unclosed action"},
	} {
		args := map[string][]string{
			"driver": {"--driver", "nosuch", "x"}, "size": {"x", "-"}, "template": {"--template-driver", "golang", "x", "-"},
		}[what]
		path := filepath.Join(t.TempDir(), "input")
		if err := os.WriteFile(path, []byte(c.input), 0o600); err != nil {
			t.Fatal(err)
		}
		out, err := harness.Try(t, 20*time.Second, "sh",
			append([]string{
				"-c", `file=$1; shift; exec docker "$@" < "$file"`, "sh", path, "-H", "unix://" + s.Node(t, m).Socket, "secret", "create",
			}, args...)...)
		if err == nil || !strings.Contains(out, c.want) {
			t.Errorf("%s: %q, %v", what, out, err)
		}
	}
	for _, n := range s.Nodes {
		wantNowhere(t, n.Dir, forAll)
	}
}

// TestRotateSecret rotates a secret and rolls it back, and gets another secret's value from a driver.
func TestRotateSecret(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 0)
	s.LoadImages(t)
	m := "m1"
	skep := func(input string, args ...string) (string, error) {
		path := filepath.Join(t.TempDir(), "input")
		if err := os.WriteFile(path, []byte(input), 0o600); err != nil {
			t.Fatal(err)
		}
		shell := []string{
			"-c", `file=$1; shift; exec "$@" < "$file"`, "sh", path, harness.SkepBinary(t), "-H", "unix://" + s.Node(t, m).Socket, "secret",
		}
		return harness.Try(t, time.Minute, "sh", append(shell, args...)...)
	}
	s.Pipe(t, m, "one", "secret", "create", "db", "-")
	s.Docker(t, m, "service", "create", "--quiet", "--name", "app", "--secret", "db", "--update-monitor", "100ms", testimage.V1)
	want := func(value string) {
		t.Helper()
		harness.Eventually(t, 30*time.Second, "the task reads "+value, func() error {
			return harness.Contains(s.ExecInTask(t, m, "app", "cat", "/run/secrets/db"), value)
		})
	}
	want("one")
	if out, err := skep("two", "rotate", "db"); err != nil || !strings.Contains(out, "db has value 2; the previous one is kept as db.1") {
		t.Errorf("rotate: %s, %v", out, err)
	}
	want("two")
	if out, err := skep("", "rollback", "db"); err != nil || !strings.Contains(out, "db has value 1; the previous one is kept as db.2") {
		t.Errorf("rollback: %s, %v", out, err)
	}
	want("one")
	if out := s.Docker(t, m, "secret", "ls", "--format", "{{.Name}}"); out != "db\ndb.2" && out != "db.2\ndb" {
		t.Errorf("secrets: %q", out)
	}
	if out, err := skep("three", "rotate", "absent"); err == nil || !strings.Contains(out, "secret absent not found") {
		t.Errorf("rotate a missing secret: %q, %v", out, err)
	}
	driver := fmt.Sprintf("skep-e2e-%d", os.Getpid())
	for _, n := range s.Nodes {
		servePlugin(t, filepath.Join(s.PluginDir(t, n.Name), driver+".sock"))
	}
	s.Docker(t, m, "secret", "create", "--driver", driver, "driven")
	s.Docker(t, m, "service", "create", "--quiet", "--name", "other", "--secret", "driven", testimage.V1)
	if out := s.ExecInTask(t, m, "other", "cat", "/run/secrets/driven"); out != "for other" {
		t.Errorf("the driver's secret reads %q", out)
	}
	if out, err := skep("x", "rotate", "driven"); err == nil || !strings.Contains(out, "gets its value from the driver "+driver) {
		t.Errorf("rotate a driver's secret: %q, %v", out, err)
	}
}

// servePlugin is a secret driver that returns the name of the requesting service.
func servePlugin(t *testing.T, path string) {
	t.Helper()
	var lc net.ListenConfig
	listen, err := lc.Listen(t.Context(), "unix", path)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{ReadHeaderTimeout: time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/Plugin.Activate" {
			fmt.Fprint(w, `{"Implements": ["secretprovider"]}`)
			return
		}
		var req struct{ ServiceName string }
		if err := json.NewDecoder(r.Body).Decode(&req); err != nil {
			t.Error(err)
		}
		if err := json.NewEncoder(w).Encode(map[string]any{"Value": []byte("for " + req.ServiceName), "DoNotReuse": true}); err != nil {
			t.Error(err)
		}
	})}
	done := make(chan struct{})
	go func() { defer close(done); _ = server.Serve(listen) }()
	t.Cleanup(func() { _ = server.Close(); <-done })
}

// wantNowhere checks that no file below a directory contains any of the texts.
func wantNowhere(t *testing.T, dir string, texts [][]byte) {
	t.Helper()
	files := 0
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return nil //nolint:nilerr // files come and go on a living node
		}
		data, err := os.ReadFile(path)
		if err != nil {
			return nil //nolint:nilerr // as above
		}
		files++
		for _, c := range texts {
			if bytes.Contains(data, c) {
				t.Errorf("%s holds %s", path, c)
			}
		}
		return nil
	})
	if err != nil || files < 10 {
		t.Errorf("looked into %d files: %v", files, err)
	}
}
