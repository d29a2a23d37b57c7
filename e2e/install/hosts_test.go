package install

import (
	"bufio"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/partial"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/skep-dev/skep/e2e/harness"
)

// hosts are a laptop and three servers without Skep, each a sandbox with sshd. Their network also has a web server with a
// release, a mirror of Docker Hub with the images of the guide, an S3 server and a webhook.
type hosts struct {
	// lan is the name of the network namespace with their bridge, and key the path of the SSH key that all of them accept.
	lan, key string
	// bucket is the URL of an S3 bucket.
	bucket string
	// messages receives the bodies that are posted to the webhook.
	messages chan string
}

// makeRelease returns the directory of a release that has the Debian package and the client for this host.
func makeRelease(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	shell(t, []string{"SOURCE_DATE_EPOCH=1766500000"}, `tools/test-package.sh "$2" bin "$1" deb; packaging/release.sh bin "$1" "linux-$2"`,
		dir, runtime.GOARCH)
	return dir
}

func startHosts(t *testing.T, release string) *hosts {
	t.Helper()
	dir := t.TempDir()
	h := &hosts{lan: fmt.Sprint("skep-guide", os.Getpid()), key: filepath.Join(dir, "key"), messages: make(chan string, 100)}
	t.Cleanup(func() {
		_ = exec.Command("sh", "-c", `ip netns delete "$0"; rmdir /sys/fs/cgroup/"$0"-* /sys/fs/cgroup/*/"$0"-*`, h.lan).Run()
	})
	shell(t, nil, `ip netns add "$1"; ip -n "$1" link add br0 up type bridge; ip -n "$1" addr add 10.99.0.2/24 dev br0
		ssh-keygen -q -t ed25519 -N '' -f "$2"`, h.lan, h.key)
	web := http.NewServeMux()
	web.Handle("GET releases.test/", http.FileServer(http.Dir(release)))
	web.HandleFunc("POST hooks.test/", func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		select {
		case h.messages <- string(body):
		default:
		}
	})
	h.serve(t, "10.99.0.2:80", web)
	h.serve(t, "10.99.0.2:5000", mirror(t))
	h.bucket = harness.ServeS3(t, "/run/netns/"+h.lan, "10.99.0.2") + "/backups"
	for i, host := range []string{"laptop", "server1", "server2", "server3"} {
		h.start(t, "FRESH_NAME="+host, fmt.Sprint("FRESH_ADDR=10.99.0.", 10+i), "FRESH_LAN="+h.lan)
	}
	return h
}

// mirror returns a registry with stand-ins for the official images that the guide uses.
func mirror(t *testing.T) http.Handler {
	t.Helper()
	handler := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	local := httptest.NewServer(handler)
	defer local.Close()
	if !t.Run("Images", func(t *testing.T) { // ends the node that builds them
		builder := harness.NewSwarm(t, 1, 0).NewWebApp(t)
		for built, official := range map[string]string{"python:3.11-slim": "python:3.11-slim", "postgres:15": "postgres:17"} {
			dir := t.TempDir()
			builder.Docker(t, "m1", "save", "--output", dir+"/image.tar", built)
			harness.Run(t, "tar", "-C", dir, "-xf", dir+"/image.tar")
			if err := pushLayout(dir, strings.TrimPrefix(local.URL, "http://")+"/library/"+official); err != nil {
				t.Fatal(err)
			}
		}
	}) {
		t.FailNow()
	}
	return handler
}

// pushLayout pushes the only image of an OCI layout.
func pushLayout(dir, tag string) error {
	to, err := name.NewTag(tag)
	if err != nil {
		return err
	}
	index, err := layout.ImageIndexFromPath(dir)
	if err != nil {
		return err
	}
	images, err := partial.FindImages(index, func(v1.Descriptor) bool { return true })
	if err != nil {
		return err
	}
	if len(images) != 1 {
		return fmt.Errorf("the archive of %s has %d images", tag, len(images))
	}
	return remote.Write(to, images[0])
}

func (h *hosts) serve(t *testing.T, addr string, handler http.Handler) {
	t.Helper()
	var l net.Listener
	if err := harness.InNetNS("/run/netns/"+h.lan, func() (err error) {
		l, err = new(net.ListenConfig).Listen(t.Context(), "tcp", addr)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
}

// start runs one sandbox until the end of the test.
func (h *hosts) start(t *testing.T, env ...string) {
	t.Helper()
	c := exec.Command("packaging/fresh.sh", "e2e/install/testdata/host.sh", h.key) // it must outlive the test's context
	c.Dir, c.Env = "../..", append(os.Environ(), env...)
	in, _ := c.StdinPipe()
	out, _ := c.StdoutPipe()
	c.Stderr = c.Stdout
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	printed := bufio.NewReader(out)
	t.Cleanup(func() {
		in.Close()
		rest, _ := io.ReadAll(printed)
		if err := c.Wait(); err != nil {
			t.Errorf("%s: %v\n%s", env[0], err, rest)
		}
	})
	if line, _ := printed.ReadString('\n'); line != "ready\n" {
		t.Fatalf("%s: %s", env[0], line)
	}
}

// ssh returns the command that opens a shell on the laptop.
func (h *hosts) ssh() []string {
	return []string{
		"ip", "netns", "exec", h.lan, "ssh", "-q", "-F", "none", "-i", h.key, "-o", "StrictHostKeyChecking=no",
		"-o", "UserKnownHostsFile=/dev/null", "root@10.99.0.10",
	}
}

// onLaptop runs a script on the laptop, and returns what it prints.
func (h *hosts) onLaptop(t *testing.T, script string) (string, error) {
	t.Helper()
	command := append(h.ssh(), "cat >/tmp/script && bash -euo pipefail /tmp/script </dev/null 2>&1")
	c := exec.CommandContext(t.Context(), command[0], command[1:]...)
	c.Stdin = strings.NewReader(script)
	out, err := c.CombinedOutput()
	return string(out), err
}
