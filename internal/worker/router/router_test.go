package router

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/programs"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/router/companion"
	"github.com/skep-dev/skep/internal/worker/router/proxy"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// isolatedEnv is set once the tests run in a network namespace of their own.
const isolatedEnv = "SKEP_TEST_ISOLATED"

// TestMain runs the tests in a new network namespace. Under the name skep-router, the test binary is that program.
func TestMain(m *testing.M) {
	var err error
	switch {
	case filepath.Base(os.Args[0]) == programs.Router:
		err = companion.Run(context.Background(), os.Args[1], slog.Default())
	case os.Getuid() == 0 && os.Getenv(isolatedEnv) == "":
		cmd := exec.CommandContext(context.Background(), "/proc/self/exe", os.Args[1:]...)
		cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), isolatedEnv+"=1"), os.Stdout, os.Stderr
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
		err = cmd.Run()
	default:
		os.Exit(m.Run())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// network keeps the router in the test's namespace.
type network struct{ broken atomic.Bool }

func (*network) RouterNamespace() string { return "/proc/thread-self/ns/net" }
func (*network) DetachRouter() error     { return nil }

func (*network) SetRouterPorts(*skepv1.RouterSettings) {}

func (n *network) AttachRouter(context.Context, []runtime.OverlayRequest) ([]string, error) {
	if n.broken.Load() {
		return nil, errors.New("join network front: no such device")
	}
	return []string{"front"}, nil
}

// rig is a daemon's Router with real processes.
type rig struct {
	*Router

	t       *testing.T
	dir     string
	network network
	stop    func()
}

func newRig(t *testing.T) *rig {
	t.Helper()
	if os.Getenv(isolatedEnv) == "" {
		t.Skip("needs root")
	}
	must(t, netlink.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: 1}}))
	r := &rig{t: t, dir: t.TempDir()}
	r.install("")
	r.start()
	t.Cleanup(func() {
		r.stop()
		must(t, r.End(context.WithoutCancel(t.Context())))
	})
	return r
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// install replaces the program with a script, or with a new copy of the test binary if that is empty.
func (r *rig) install(script string) {
	program := []byte(script)
	if script == "" {
		var err error
		program, err = os.ReadFile("/proc/self/exe")
		must(r.t, err)
	}
	path := filepath.Join(r.dir, programs.Router)
	must(r.t, errors.Join(os.WriteFile(path+"+", program, 0o700), os.Rename(path+"+", path)))
}

func (r *rig) start() {
	r.Router = New(Config{
		Programs: programs.Finder{Dirs: []string{r.dir}}, ExecDir: filepath.Join(r.dir, "run"), Dir: filepath.Join(r.dir, "data"),
		Network: &r.network, Log: slog.New(slog.NewTextHandler(r.t.Output(), nil)),
	})
	ctx, cancel := context.WithCancel(r.t.Context())
	done := make(chan error)
	go func() { done <- r.Run(ctx) }()
	r.stop = func() {
		cancel()
		must(r.t, <-done)
	}
}

func (r *rig) restart() {
	r.stop()
	r.start()
	must(r.t, r.Apply(r.t.Context(), new(skepv1.RouterUpdate)))
}

// route makes a new task, which responds with its ID, the only one of the service. It calls during for each request.
func (r *rig) route(taskID string, during func()) {
	l, err := new(net.ListenConfig).Listen(r.t.Context(), "tcp", "127.0.0.1:0")
	must(r.t, err)
	s := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		during()
		_, _ = io.WriteString(w, taskID)
	})}
	go s.Serve(l)
	r.t.Cleanup(func() { _ = s.Close() })
	must(r.t, r.Apply(r.t.Context(), &skepv1.RouterUpdate{
		Complete: true, Settings: &skepv1.RouterSettings{HttpPort: 80, HttpsPort: 443, TrustedProxies: []string{"127.0.0.0/8", "::1/128"}},
		Services: []*skepv1.RoutedService{{
			Id: "web", Name: "web", Routes: []*skepv1.Route{{Host: "shop.test"}},
			Tasks: []*skepv1.RoutedTask{{Id: taskID, NetworkId: "front", Address: "127.0.0.1", Port: uint32(l.Addr().(*net.TCPAddr).Port)}},
		}},
	}))
}

func (r *rig) connect() net.Conn {
	c, err := new(net.Dialer).DialContext(r.t.Context(), "tcp", "127.0.0.1:80")
	must(r.t, err)
	r.t.Cleanup(func() { _ = c.Close() })
	return c
}

// get returns the body of the response to a request, or the error.
func get(c net.Conn) string {
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	_, _ = io.WriteString(c, "GET / HTTP/1.1\r\nHost: shop.test\r\nX-Forwarded-Proto: https\r\n\r\n")
	response, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return string(body)
}

func (r *rig) wantServed(c net.Conn, taskID string) {
	r.t.Helper()
	if got := get(c); got != taskID {
		r.t.Fatalf("response %q, want %q", got, taskID)
	}
}

func (r *rig) wantFault(text string) {
	r.t.Helper()
	if got := fmt.Sprint(r.Fault()); !strings.Contains(got, text) {
		r.t.Fatalf("fault %s, want %q", got, text)
	}
}

func (r *rig) eventually(what string, ok func() bool) {
	r.t.Helper()
	for end := time.Now().Add(time.Minute); !ok(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			r.t.Fatal("timed out: " + what)
		}
	}
}

func TestRetiredProcessIsBusyAndUpdated(t *testing.T) {
	r := newRig(t)
	began, release := make(chan struct{}, 2), make(chan struct{})
	r.route("old", func() { began <- struct{}{}; <-release })
	idle, slow, response := r.connect(), r.connect(), make(chan string, 1)
	go func() { response <- get(slow) }()
	<-began
	r.install("")
	r.restart()
	r.restart()
	if sockets := r.sockets(); len(sockets) != 2 {
		t.Fatalf("processes: %v", sockets)
	}
	r.route("new", func() {})
	busy, changed := r.Busy()
	if !slices.Equal(busy, []string{"old"}) {
		t.Errorf("busy: %v", busy)
	}
	r.wantServed(idle, "new")
	close(release)
	if got := <-response; got != "old" {
		t.Errorf("the request in flight: %q", got)
	}
	<-changed
	if busy, _ := r.Busy(); len(busy) > 0 {
		t.Errorf("still busy: %v", busy)
	}
	r.eventually("the old process exits", func() bool { return len(r.sockets()) == 1 })
	r.wantServed(r.connect(), "new")
}

func TestBrokenUpgradeLeavesTheOldProcess(t *testing.T) {
	r := newRig(t)
	r.route("a", func() {})
	r.install("#!/bin/sh\necho out of order >&2\nexit 1\n")
	r.restart()
	r.wantFault("out of order")
	r.route("b", func() {})
	r.wantServed(r.connect(), "b")
	r.install("")
	r.eventually("the fault is gone", func() bool { return r.Fault() == nil })
	r.wantServed(r.connect(), "b")
}

func TestHungProcessIsReplaced(t *testing.T) {
	slow.Skip(t)
	r := newRig(t)
	r.route("a", func() {})
	r.mu.Lock()
	process := r.instances[0].process
	r.mu.Unlock()
	must(t, process.Signal(syscall.SIGSTOP))
	r.eventually("the process is stopped", func() bool {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", process.PID))
		return strings.Contains(string(stat), ") T ")
	})
	r.route("b", func() {})
	r.wantServed(r.connect(), "b")
}

func TestFaultsAreRetried(t *testing.T) {
	r := newRig(t)
	other, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:80")
	must(t, err)
	r.network.broken.Store(true)
	r.route("a", func() {})
	r.wantFault("another program listens on port 80")
	r.wantFault("join network front")
	must(t, other.Close())
	r.network.broken.Store(false)
	r.eventually("the faults are gone, although updates keep coming", func() bool {
		must(t, r.Apply(t.Context(), new(skepv1.RouterUpdate)))
		return r.Fault() == nil
	})
	r.wantServed(r.connect(), "a")
	six, err := new(net.Dialer).DialContext(t.Context(), "tcp", "[::1]:80")
	must(t, err)
	defer six.Close()
	r.wantServed(six, "a")
}

// A router process is not trusted with the names of files.
func TestAccessLogStaysInItsDirectory(t *testing.T) {
	dir := t.TempDir()
	logs := newAccessLogs(filepath.Join(dir, "access"), slog.New(slog.DiscardHandler))
	for _, id := range []string{"../outside", "a/b", "..", "", "web"} {
		logs.write(id, &proxy.Activity{Log: []byte("1 entry\n")})
	}
	logs.close()
	var files []string
	must(t, filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			files = append(files, strings.TrimPrefix(path, dir))
		}
		return err
	}))
	if !slices.Equal(files, []string{"/access/web/access.log"}) {
		t.Errorf("files: %v", files)
	}
}
