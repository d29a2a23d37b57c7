package build

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/oom"
	proc "github.com/skep-dev/skep/internal/platform/process"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/supervise"
)

// endTimeout is how long the program may take to end by itself.
const endTimeout = 10 * time.Second

// process is a running skep-buildkit.
type process struct {
	cmd *exec.Cmd
	// input is its standard input. The program exits when that is closed, including by the daemon's exit.
	input     io.Closer
	transport *http.Transport
	callbacks *http.Server
	logPath   string
	logBegin  int64    // where this process's part of the log begins
	proxies   []string // in its environment
	runtime   supervise.Runtime
	ended     chan struct{}
	// isOOMKilled is set before ended is closed, if the kernel has killed the program for lack of memory.
	isOOMKilled bool
}

// settings are what the program reads first. buildkit/skep-buildkit/main.go has its counterpart.
type settings struct {
	Root, State                        string
	Daemon                             string
	Containerd, Namespace, Snapshotter string
	Runtime, CgroupParent, AppArmor    string
	HostGateway                        string
	Debug                              bool
}

// start starts the program.
func start(ctx context.Context, cfg *Config, oci supervise.Runtime) (_ *process, err error) {
	program, err := cfg.Program()
	if err != nil {
		return nil, err
	}
	for _, dir := range []string{cfg.Dir, cfg.State} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, fmt.Errorf("start skep-buildkit: %w", err)
		}
	}
	s := settings{
		Root: cfg.Dir, State: filepath.Join(cfg.State, "w"), Daemon: filepath.Join(cfg.State, "d.sock"),
		Containerd: cfg.Containerd, Namespace: cfg.Namespace, Snapshotter: cfg.Snapshotter, Runtime: oci.Path, CgroupParent: cfg.CgroupParent,
		Debug: cfg.Log.Enabled(ctx, slog.LevelDebug),
	}
	s.AppArmor, err = cfg.AppArmor()
	if err != nil {
		return nil, err
	}
	a := &callbacks{cfg: cfg}
	s.HostGateway, err = a.gateway(ctx)
	if err != nil {
		return nil, err
	}
	asked, err := listen(ctx, s.Daemon)
	if err != nil {
		return nil, err
	}
	p := &process{
		callbacks: &http.Server{Handler: a.routes(), ReadHeaderTimeout: time.Minute},
		logPath:   filepath.Join(cfg.Dir, "buildkit.log"), proxies: cfg.Proxies(), runtime: oci, ended: make(chan struct{}),
	}
	go func() { _ = p.callbacks.Serve(asked) }() // until it is closed
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("start skep-buildkit: %w", err), p.callbacks.Close())
		}
	}()
	return p, p.run(ctx, cfg, program, s)
}

// listen opens a socket in place of what a former process left.
func listen(ctx context.Context, path string) (net.Listener, error) {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("start skep-buildkit: %w", err)
	}
	l, err := new(net.ListenConfig).Listen(ctx, "unix", path) // in a directory that is root's alone
	if err != nil {
		return nil, fmt.Errorf("start skep-buildkit: %w", err)
	}
	return l, nil
}

func (p *process) run(ctx context.Context, cfg *Config, program string, s settings) error {
	path := filepath.Join(cfg.State, "b.sock")
	l, err := listen(ctx, path)
	if err != nil {
		return err
	}
	defer func() { _ = l.Close() }() // the program has its own descriptor
	l.(*net.UnixListener).SetUnlinkOnClose(false)
	socket, err := l.(*net.UnixListener).File()
	if err != nil {
		return err
	}
	defer func() { _ = socket.Close() }() // likewise
	log, err := proc.OpenLog(p.logPath)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }() // likewise
	if info, err := log.Stat(); err == nil {
		p.logBegin = info.Size()
	}
	argv := p.runtime.InMountNamespace(program)
	p.cmd = proc.Detached(argv[0], argv[1:], log)
	p.cmd.ExtraFiles = []*os.File{socket}
	p.cmd.Env = append(os.Environ(), p.proxies...)
	p.cmd.SysProcAttr.Cloneflags = syscall.CLONE_NEWPID | syscall.CLONE_NEWNS
	input, err := p.cmd.StdinPipe()
	if err != nil {
		return err
	}
	p.input = input
	p.transport = &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", path)
		},
		DisableCompression: true,
	}
	watch := oom.NewWatch()
	if err := p.cmd.Start(); err != nil {
		return err
	}
	go func() {
		err := p.cmd.Wait()
		p.isOOMKilled = watch.Killed(p.cmd.ProcessState)
		cfg.Log.LogAttrs(ctx, slog.LevelDebug, "skep-buildkit ended", slog.Any("error", err))
		_ = p.callbacks.Close() // this also releases the networks of interrupted build steps
		p.transport.CloseIdleConnections()
		removeCgroups(cfg.CgroupParent)
		close(p.ended)
	}()
	return json.NewEncoder(input).Encode(s)
}

// hasEnded reports whether the program runs no more.
func (p *process) hasEnded() bool {
	select {
	case <-p.ended:
		return true
	default:
		return false
	}
}

// end ends the program with all that it runs. It returns at once.
func (p *process) end() {
	_ = p.input.Close() // it fails if the program has ended
	kill := time.AfterFunc(endTimeout, func() { _ = p.cmd.Process.Kill() })
	go func() {
		<-p.ended
		kill.Stop()
	}()
}

// explain adds to an error of the connection why the program ended, if it did.
func (p *process) explain(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return err
	}
	select {
	case <-p.ended:
	case <-time.After(time.Second): // its connections end a little before it
		return model.Wrap(model.Internal, err, "ask skep-buildkit")
	}
	if p.isOOMKilled {
		return model.Errorf(model.Internal, "skep-buildkit was killed: out of memory on the node. Free some memory, or build elsewhere")
	}
	return model.Errorf(model.Internal, "skep-buildkit ended: %s. Its log is %s", p.lastLogLine(), p.logPath)
}

// lastLogLine returns the last line that the program has written.
func (p *process) lastLogLine() string {
	log, err := os.ReadFile(p.logPath)
	if err == nil && int64(len(log)) > p.logBegin {
		lines := strings.Split(strings.TrimSpace(string(log[p.logBegin:])), "\n")
		return strings.TrimPrefix(lines[len(lines)-1], "skep-buildkit: ")
	}
	return "no reason was logged"
}

// removeCgroups removes the cgroups of build steps that were cut short. Those in use cannot be removed.
func removeCgroups(parent string) {
	for _, dir := range proc.CgroupDirs(filepath.Join(parent, "buildkit")) {
		steps, _ := os.ReadDir(dir) // it may be gone by now
		for _, step := range steps {
			if step.IsDir() {
				_ = syscall.Rmdir(filepath.Join(dir, step.Name()))
			}
		}
	}
}
