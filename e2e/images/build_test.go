package images

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/registry"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// builds starts a daemon that has the test image and can build. It also returns a program that builds as Docker's
// clients do, since those may not be installed.
func builds(t *testing.T) (d *harness.Daemon, client string) {
	t.Helper()
	d = harness.NewDaemon(t)
	builtProgram(t, "skep-buildkit")
	client = builtProgram(t, "buildkit-testclient")
	d.Start(t)
	d.Docker(t, "load", "-i", harness.Images(t))
	return d, client
}

// buildArchive returns a directory's Dockerfile as a compressed tar.
func buildArchive(t *testing.T, dir string) io.Reader {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, "Dockerfile"))
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	w := tar.NewWriter(z)
	err = w.WriteHeader(&tar.Header{Name: "Dockerfile", Mode: 0o644, Size: int64(len(text))})
	if err == nil {
		_, err = w.Write(text)
	}
	err = errors.Join(err, w.Close(), z.Close())
	if err != nil {
		t.Fatal(err)
	}
	return &b
}

// postBuild builds as docker-py and Docker's clients without BuildKit do, and returns the response body.
func postBuild(ctx context.Context, t *testing.T, d *harness.Daemon, query url.Values, archive io.Reader) string {
	t.Helper()
	web := http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", d.Socket())
	}}}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://docker/v1.41/build?"+query.Encode(), archive)
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/x-tar")
	resp, err := web.Do(r)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	var text strings.Builder
	lines := json.NewDecoder(resp.Body)
	for {
		var line struct{ Stream, Error, Message string }
		if err := lines.Decode(&line); err != nil {
			return text.String()
		}
		text.WriteString(line.Stream + line.Error + line.Message)
	}
}

// TestBuild builds an image with each protocol that Docker's clients use, and runs it.
func TestBuild(t *testing.T) {
	t.Parallel()
	d, client := builds(t)
	dir := harness.BuildContext(t, `ARG BASE=`+testimage.V1+`
FROM $BASE AS work
RUN hostname > /made && cat /etc/resolv.conf && test -e /sys/class/net/eth0 && test "$(cat /proc/self/oom_score_adj)" = 1000
RUN --mount=type=cache,target=/cache echo kept > /cache/file
FROM $BASE
COPY --from=work /made /made
ENTRYPOINT ["cat", "/made"]
`)
	for _, way := range []string{"grpc", "build"} {
		harness.Run(t, client, way, d.Socket(), dir, way)
		if out := d.Docker(t, "run", "--rm", way); out != "buildkitsandbox" {
			t.Errorf("image built by /%s: %s", way, out)
		}
	}
	out := postBuild(t.Context(), t, d,
		url.Values{"t": {"classic"}, "buildargs": {`{"BASE":"` + testimage.V2 + `"}`}, "labels": {`{"a":"b"}`}}, buildArchive(t, dir))
	id := d.Docker(t, "inspect", "--format", "{{slice .Id 7 19}} {{.Config.Labels.a}}", "classic")
	id, label, _ := strings.Cut(id, " ")
	for _, want := range []string{
		"Step 3/7 : RUN hostname", "Step 7/7 : ENTRYPOINT", "Successfully built " + id + "\n", "Successfully tagged classic:latest\n",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("no %q in the classic builder's response:\n%s", want, out)
		}
	}
	if label != "b" {
		t.Errorf("label: %q", label)
	}
	out = postBuild(t.Context(), t, d, url.Values{}, buildArchive(t, harness.BuildContext(t, "FROM "+testimage.V1+"\nRUN exit 3\n")))
	if !strings.Contains(out, "The command '/bin/sh -c exit 3' returned a non-zero code: 3") {
		t.Errorf("build that fails: %s", out)
	}
	hub := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	t.Cleanup(hub.Close)
	remote := strings.TrimPrefix(hub.URL, "http://") + "/built"
	d.Docker(t, "tag", "grpc", remote)
	d.Docker(t, "push", remote)
	d.Docker(t, "rmi", remote)
	harness.Run(t, client, "grpc", d.Socket(), harness.BuildContext(t, "FROM "+remote+"\nRUN test -s /made\n"), "pulled")
	d.Docker(t, "swarm", "init")
	d.Docker(t, "service", "create", "--detach", "--restart-condition", "none", "--name", "built", "grpc")
	harness.Eventually(t, 20*time.Second, "a service runs what was built", func() error {
		out, err := exec.Command("docker", "-H", "unix://"+d.Socket(), "service", "logs", "--raw", "built").CombinedOutput()
		if err != nil || strings.TrimSpace(string(out)) != "buildkitsandbox" {
			return harness.Unexpected(string(out), err)
		}
		return nil
	})
	d.Docker(t, "network", "create", "--driver", "bridge", "tools")
	d.Docker(t, "run", "-d", "--name", "mirror", "--network", "tools", testimage.V1, "serve", ":80")
	reached := buildArchive(t, harness.BuildContext(t, "FROM "+testimage.V1+"\nRUN wget -qO- http://mirror/ >/dev/null\n"))
	if out := postBuild(t.Context(), t, d, url.Values{"networkmode": {"tools"}}, reached); !strings.Contains(out, "Successfully built") {
		t.Errorf("build on a user-defined network: %s", out)
	}
	if out := d.Docker(t, "builder", "prune", "--force", "--all"); strings.Contains(out, "Total reclaimed space: 0B") {
		t.Errorf("nothing was pruned: %s", out)
	}
}

// TestBuildInterrupted cancels one build, kills the builder in another and the daemon in a third. None may leak
// anything.
func TestBuildInterrupted(t *testing.T) {
	t.Parallel()
	d, _ := builds(t)
	group := "/skep-e2e/" + filepath.Base(d.Dir) + "/buildkit"
	running := func() []string {
		found, _ := filepath.Glob("/sys/fs/cgroup/*" + group + "/*/cgroup.procs")
		more, _ := filepath.Glob("/sys/fs/cgroup" + group + "/*/cgroup.procs")
		return slices.DeleteFunc(append(found, more...), func(file string) bool {
			procs, err := os.ReadFile(file)
			return err != nil || len(procs) == 0
		})
	}
	for _, name := range []string{"cancelled", "left alone", "killed"} {
		ctx, cancel := context.WithCancel(t.Context())
		answered := make(chan string, 1)
		archive := buildArchive(t, harness.BuildContext(t, "FROM "+testimage.V1+"\nRUN echo "+name+"; sleep 1000\n"))
		go func() { answered <- postBuild(ctx, t, d, url.Values{"buildid": {name}}, archive) }()
		harness.Eventually(t, 20*time.Second, "the step runs", func() error {
			if len(running()) == 0 {
				return errors.New("there is no process")
			}
			return nil
		})
		switch name {
		case "cancelled":
			cancel()
		case "killed":
			d.Stop(t, syscall.SIGKILL)
		case "left alone":
			for line := range strings.Lines(harness.Run(t, "ps", "-o", "pid=,comm=", "--ppid", strconv.Itoa(d.Cmd.Process.Pid))) {
				f := strings.Fields(line)
				if pid, err := strconv.Atoi(f[0]); err == nil && f[1] == "skep-buildkit" {
					err = syscall.Kill(pid, syscall.SIGKILL)
					if err != nil {
						t.Error(err)
					}
				}
			}
		}
		harness.Eventually(t, 20*time.Second, "the step of the "+name+" build has ended", func() error {
			if left := running(); len(left) > 0 {
				return fmt.Errorf("processes are left: %v", left)
			}
			return nil
		})
		if name == "left alone" {
			if out := <-answered; !strings.Contains(out, "skep-buildkit ended") {
				t.Errorf("build whose builder was killed: %s", out)
			}
			cancel()
			continue
		}
		cancel()
		<-answered
	}
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(string(mounts), d.DataRoot()+"/buildkit") || strings.Contains(string(mounts), d.ExecRoot()+"/c/b/") {
		t.Errorf("mounts are left:\n%s", mounts)
	}
	d.Start(t) // it finds its images, and the networks of former build steps are gone
	if left, _ := filepath.Glob(d.ExecRoot() + "/netns/*"); len(left) > 0 {
		t.Errorf("network namespaces are left: %v", left)
	}
}

// TestBuildWithoutBuilder builds without skep-buildkit installed. buildx must get the error in the protocol that it
// requested, or it starts its own builder in a privileged container.
func TestBuildWithoutBuilder(t *testing.T) {
	t.Parallel()
	d, client := builds(t)
	d.Stop(t, syscall.SIGTERM)
	dir := t.TempDir()
	for _, program := range []string{"skep", "skep-containerd", "containerd-shim-skep-v1", "skep-init", "skep-keeper"} {
		harness.Run(t, "cp", "../../bin/"+program, dir)
	}
	d.Program = filepath.Join(dir, "skep")
	d.Start(t)
	const want = "this node cannot build images, because the program skep-buildkit is not installed"
	out, err := harness.Try(t, time.Minute, client, "grpc", d.Socket(), dir, "x")
	if err == nil || !strings.Contains(out, want) {
		t.Errorf("by /grpc: %v\n%s", err, out)
	}
	if out := postBuild(t.Context(), t, d, url.Values{}, strings.NewReader("")); !strings.Contains(out, want) {
		t.Errorf("by /build: %s", out)
	}
}
