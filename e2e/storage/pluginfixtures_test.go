package storage

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/registry"

	"github.com/skep-dev/skep/e2e/harness"
)

// pluginRegistry is where servePluginRegistry listens on each node.
const pluginRegistry = "127.0.0.1:5000"

// servePluginRegistry serves one registry on the loopback of every node. After lock is called, it needs the user bee with
// the password honey.
func servePluginRegistry(t *testing.T, s *harness.Swarm) (lock func()) {
	t.Helper()
	inner := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	locked := make(chan struct{})
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-locked:
			if user, password, _ := r.BasicAuth(); user != "bee" || password != "honey" {
				w.Header().Set("WWW-Authenticate", `Basic realm="hive"`)
				w.WriteHeader(http.StatusUnauthorized)
				return
			}
		default:
		}
		inner.ServeHTTP(w, r)
	})
	for _, n := range s.Nodes {
		l, err := harness.ListenIn(t.Context(), n.PID, pluginRegistry)
		if err != nil {
			t.Fatal(err)
		}
		server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: handler}
		go func() { _ = server.Serve(l) }() // until the test closes it
		t.Cleanup(func() { _ = server.Close() })
	}
	return func() { close(locked) }
}

// pluginContext returns a directory for `docker plugin create` with a configuration.
func pluginContext(t *testing.T, config string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "config.json"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	harness.Run(t, "mkdir", "-p", dir+"/rootfs/usr/bin", dir+"/rootfs/tmp")
	return dir
}

// logPluginContext builds e2e/testplugin, which writes logs to out.
func logPluginContext(t *testing.T, out string) string {
	t.Helper()
	dir := pluginContext(t, fmt.Sprintf(`{
		"entrypoint": ["/usr/bin/testplugin"],
		"interface": {"socket": "test.sock", "types": ["docker.logdriver/1.0", "docker.secretprovider/1.0"]},
		"env": [{"name": "PREFIX", "settable": ["value"], "value": "default-"}, {"name": "CRASH", "settable": ["value"]}],
		"mounts": [{"name": "out", "type": "bind", "source": %q, "destination": "/out", "options": ["rbind"]}]}`, out))
	if _, err := harness.Try(t, 5*time.Minute, "env", "CGO_ENABLED=0", "go", "build", "-trimpath", "-ldflags", "-s -w", "-o",
		dir+"/rootfs/usr/bin/testplugin", "../testplugin"); err != nil {
		t.Fatal(err)
	}
	return dir
}

// needRclone skips a test that cannot mount with rclone.
func needRclone(t *testing.T) {
	t.Helper()
	for _, program := range []string{"rclone", "fusermount"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip("needs rclone and fuse3")
		}
	}
	if _, err := os.Stat("/dev/fuse"); err != nil {
		t.Skip("needs FUSE")
	}
}

// rcloneContext packages the machine's rclone as its makers do. The plugin sees backend at /backend.
func rcloneContext(t *testing.T, backend string) string {
	t.Helper()
	dir := pluginContext(t, fmt.Sprintf(`{
		"entrypoint": ["rclone", "serve", "docker", "--socket-addr", "/run/docker/plugins/rclone.sock", "--no-spec",
			"--base-dir", "/mnt", "--cache-dir", "/tmp"],
		"interface": {"socket": "rclone.sock", "types": ["docker.volumedriver/1.0"]},
		"env": [{"name": "RCLONE_VERBOSE", "settable": ["value"], "value": "0"}],
		"linux": {"capabilities": ["CAP_SYS_ADMIN"], "devices": [{"path": "/dev/fuse"}]},
		"network": {"type": "host"}, "propagatedMount": "/mnt",
		"mounts": [{"type": "bind", "source": %q, "destination": "/backend", "options": ["rbind"]}]}`, backend))
	for _, program := range []string{"rclone", "fusermount", "fusermount3"} {
		path, err := exec.LookPath(program)
		if err != nil {
			t.Fatal(err)
		}
		harness.Run(t, "cp", path, dir+"/rootfs/usr/bin/"+program)
		libraries, _ := harness.Try(t, time.Minute, "ldd", path) // it fails for a static program
		for _, library := range regexp.MustCompile(`/\S+`).FindAllString(libraries, -1) {
			harness.Run(t, "cp", "--parents", library, dir+"/rootfs")
		}
	}
	return dir
}

// wantFileText waits until a file has a content.
func wantFileText(t *testing.T, path, want string) {
	t.Helper()
	harness.Eventually(t, time.Minute, fmt.Sprintf("%s reads %q", path, want), func() error {
		if text, err := os.ReadFile(path); string(text) != want {
			return harness.Unexpected(string(text[:min(len(text), 200)]), err)
		}
		return nil
	})
}

// pluginPID returns the process of a node's only enabled plugin; "" if it has none.
func pluginPID(t *testing.T, s *harness.Swarm, node string) string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(s.ExecRoot(t, node), "c/p/*/plugin.pid"))
	if err != nil || len(files) != 1 {
		return ""
	}
	text, _ := os.ReadFile(files[0]) // it may have been stopped
	pid, _, _ := strings.Cut(string(text), "\n")
	return pid
}

// restartDaemon kills a node's daemon and starts it again.
func restartDaemon(t *testing.T, s *harness.Swarm, node string, more ...string) {
	t.Helper()
	s.Dev(t, "kill", node, more...)
	s.Dev(t, "start", node)
	s.Refresh(t)
}
