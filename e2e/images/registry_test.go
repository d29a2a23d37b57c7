package images

import (
	"encoding/pem"
	"fmt"
	"io"
	"io/fs"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/registry"

	"github.com/skep-dev/skep/e2e/harness"
)

// privateRegistry is a slow, rate-limited registry with TLS, whose CA is only in the nodes' configuration.
type privateRegistry struct {
	images http.Handler
	// limit is the number of upcoming manifest requests that get status 429.
	limit atomic.Int32
	// refused and served count requests for manifests.
	refused, served atomic.Int32
}

func (c *privateRegistry) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if user, password, _ := r.BasicAuth(); user != "bee" || password != harness.RegistryPassword {
		w.Header().Set("WWW-Authenticate", `Basic realm="comb"`)
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	if strings.Contains(r.URL.Path, "/manifests/") {
		if c.limit.Add(-1) >= 0 {
			c.refused.Add(1)
			w.Header().Set("Retry-After", "1")
			w.WriteHeader(http.StatusTooManyRequests)
			return
		}
		c.served.Add(1)
	}
	if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/blobs/") {
		w = &slowly{ResponseWriter: w}
	}
	c.images.ServeHTTP(w, r)
}

// slowly sends a response with pauses.
type slowly struct {
	http.ResponseWriter
	pauses int
}

func (s *slowly) Write(p []byte) (int, error) {
	s.pauses++
	if s.pauses <= 10 {
		if f, ok := s.ResponseWriter.(http.Flusher); ok {
			f.Flush()
		}
		time.Sleep(50 * time.Millisecond)
	}
	return s.ResponseWriter.Write(p)
}

// TestPrivateRegistry checks that services pull from a slow, rate-limited private registry with its own CA, using
// credentials stored in the swarm.
func TestPrivateRegistry(t *testing.T) {
	t.Parallel()
	// An IP address needs no DNS. Its hosts.toml points to the loopback of each node.
	const host = "192.0.2.1:5000"
	certs := t.TempDir()
	s := harness.NewSwarm(t, 1, 1, "--daemon-arg=--registry-certs="+certs)
	m, w := s.ByRole("manager")[0], s.ByRole("worker")[0]
	s.Docker(t, m, "load", "-i", harness.Images(t))
	c := &privateRegistry{images: registry.New(registry.Logger(log.New(io.Discard, "", 0)))}
	harness.FillRegistry(t, s, m, c.images)
	for _, node := range []string{m, w} {
		l, err := harness.ListenIn(t.Context(), s.Node(t, node).PID, "127.0.0.1:5000")
		if err != nil {
			t.Fatal(err)
		}
		server := httptest.NewUnstartedServer(c)
		server.Listener.Close()
		server.Listener, server.Config.ErrorLog = l, log.New(io.Discard, "", 0)
		server.StartTLS()
		t.Cleanup(server.Close)
		dir := filepath.Join(certs, host)
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
		for name, text := range map[string]string{
			"own.crt": string(ca), "hosts.toml": "server = \"https://127.0.0.1:5000\"\nca = \"own.crt\"\n",
		} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
	input := func(password, name string, args ...string) (string, error) {
		cmd := exec.CommandContext(t.Context(), name, args...)
		cmd.Stdin = strings.NewReader(password)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	config := t.TempDir()
	docker := []string{"--config", config, "-H", "unix://" + s.Node(t, m).Socket}
	if out, err := input("wax", "docker", append(docker, "login", "-u", "bee", "--password-stdin", host)...); err == nil ||
		!strings.Contains(out, "401 Unauthorized") {
		t.Errorf("login with a wrong password: %s", out)
	}
	if out, err := input(harness.RegistryPassword, "docker",
		append(docker, "login", "-u", "bee", "--password-stdin", host)...); err != nil || !strings.Contains(out, "Login Succeeded") {
		t.Errorf("login: %s", out)
	}
	if out, err := input("", "docker", append(docker, "pull", "-a", host+"/hive/app")...); err != nil ||
		!strings.Contains(out, "Downloaded newer image for "+host+"/hive/app:1") {
		t.Errorf("pull: %s", out)
	}
	if out, err := input("", "docker", append(docker, "logout", host)...); err != nil {
		t.Errorf("logout: %s", out)
	}

	skep, socket := harness.SkepBinary(t), "unix://"+s.Node(t, m).Socket
	if out, err := input("wax", skep, "-H", socket, "registry", "login", host, "-u", "bee", "--password-stdin"); err == nil ||
		!strings.Contains(out, "does not accept") {
		t.Errorf("wrong password for the swarm: %s", out)
	}
	if out, err := input(harness.RegistryPassword, skep, "-H", socket, "registry", "login", host, "-u", "bee",
		"--password-stdin"); err != nil {
		t.Fatalf("credentials for the swarm: %s", out)
	}
	// The client is not logged in, but still gets the digest.
	s.Docker(t, m, "service", "create", "--quiet", "-d", "--name", "private", "--constraint", "node.role==worker", "--replicas", "3",
		host+"/hive/app:1")
	if image := s.Docker(t, m, "service", "inspect", "-f", "{{.Spec.TaskTemplate.ContainerSpec.Image}}",
		"private"); !strings.Contains(image, "@sha256:") {
		t.Errorf("the service has no digest: %s", image)
	}
	s.WantRunning(t, m, "private", 3, time.Minute)

	// A node that has to pull is rate-limited twice, and waits as long as the registry asks.
	s.Docker(t, m, "service", "rm", "private")
	harness.Eventually(t, 20*time.Second, "the containers are removed", func() error {
		if left := s.Docker(t, w, "ps", "-aq"); left != "" {
			return fmt.Errorf("containers are left: %s", left)
		}
		return nil
	})
	s.Docker(t, w, "image", "prune", "-af")
	s.Docker(t, m, "service", "create", "--quiet", "-d", "--name", "limited", "--constraint", "node.role==worker", "--replicas", "0",
		host+"/hive/app:1")
	c.limit.Store(2)
	// without a login, which must not remove the stored one
	s.Docker(t, m, "service", "update", "--quiet", "-d", "--with-registry-auth", "--no-resolve-image", "--replicas", "1", "limited")
	s.WantRunning(t, m, "limited", 1, time.Minute)
	if n := c.refused.Load(); n != 2 {
		t.Errorf("%d requests were refused, want 2", n)
	}
	wantSealed(t, s, harness.RegistryPassword)
}

// wantSealed checks that a secret does not appear in the swarm state files of any node.
func wantSealed(t *testing.T, s *harness.Swarm, secret string) {
	t.Helper()
	for _, n := range s.Nodes {
		err := filepath.WalkDir(n.Dir, func(path string, d fs.DirEntry, err error) error {
			if d != nil && d.IsDir() && (d.Name() == "containerd" || d.Name() == "volumes") {
				return fs.SkipDir
			}
			if err != nil || !d.Type().IsRegular() {
				return nil //nolint:nilerr // it went while we looked
			}
			data, err := os.ReadFile(path)
			if err == nil && strings.Contains(string(data), secret) {
				t.Errorf("%s contains the unencrypted password", path)
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	}
}
