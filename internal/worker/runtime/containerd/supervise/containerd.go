package supervise

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"text/template"
	"time"

	ctd "github.com/containerd/containerd/v2/client"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/process"
)

// ErrSilent is returned by Start if containerd runs, but does not answer in time.
var ErrSilent = errors.New("containerd does not answer")

// Config says where a containerd lives. All fields must be set.
type Config struct {
	// Dir holds containerd's data, its configuration, its log and the file with its process id.
	Dir string
	// State holds its sockets and other transient state. A socket's path has at most 108 bytes.
	State string
	// Program is the containerd to start.
	Program string
	// Snapshotter is the one that keeps the file systems of containers.
	Snapshotter string
	Log         *slog.Logger
}

// Containerd is a containerd of our own. It is started in a session of its own and lives on when
// this process ends; its pid file lets the next process find it.
type Containerd struct {
	cfg     Config
	runtime func() Runtime
	met     process.Process // the process last seen with its socket; owned by Run once it runs
	silent  time.Time       // since when it has not answered Start; zero if it has
	unsaved atomic.Int64    // its process id, if the pid file could not be written
	ending  atomic.Bool     // Stop was called: it is not started again
	// unsteady is the time of the last restart in a crash loop; nil if there was none.
	unsteady atomic.Pointer[time.Time]
}

// New returns a Containerd that is started in the mounts that the OCI runtime of that moment needs. Start starts it.
func New(cfg Config, r func() Runtime) *Containerd { return &Containerd{cfg: cfg, runtime: r} }

// Address returns the path of its socket.
func (c *Containerd) Address() string { return filepath.Join(c.cfg.State, "containerd.sock") }

// LogPath is the file that it writes its log to.
func (c *Containerd) LogPath() string { return filepath.Join(c.cfg.Dir, "containerd.log") }

// Ending reports whether Stop was called, in which case connection errors are expected.
func (c *Containerd) Ending() bool { return c.ending.Load() }

const (
	// manyRestarts quick restarts count as a crash loop, which is reported for the duration troubled.
	manyRestarts = 3
	troubled     = 5 * time.Minute
)

// CrashLooping reports whether containerd was recently in a crash loop.
func (c *Containerd) CrashLooping() bool {
	last := c.unsteady.Load()
	return last != nil && time.Since(*last) < troubled
}

const configTemplate = `version = 4
root = {{printf "%q" .Root}}
state = {{printf "%q" .State}}

[plugins."io.containerd.server.v1.grpc"]
  address = {{printf "%q" .Address}}

[plugins."io.containerd.server.v1.ttrpc"]
  address = {{printf "%q" .TTRPC}}

[plugins."io.containerd.shim.v1.manager"]
  socket_dir = {{printf "%q" .Sockets}}
`

// Start makes sure that containerd runs and answers: it finds the one that a former process started,
// or starts one. After an error it may be called again.
func (c *Containerd) Start(ctx context.Context) error {
	if err := c.findLost(); err != nil {
		return err
	}
	if p, err := process.Find(c.pid()); err == nil {
		if err := c.reachable(ctx, p); errors.Is(err, errNoSocket) {
			c.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "restarting containerd", slog.Any("error", err))
		} else if err != nil {
			return err
		}
	}
	if c.pid() == 0 {
		if err := c.launch(ctx); err != nil {
			return err
		}
	}
	if c.silent.IsZero() {
		c.silent = time.Now()
	}
	if err := c.answer(ctx); err != nil {
		return errors.Join(err, c.killIfHung(context.WithoutCancel(ctx)))
	}
	c.silent = time.Time{}
	if p, err := process.Find(c.pid()); err == nil { // else it has ended since, and is started again
		c.met = p
	}
	return nil
}

// killIfHung kills a containerd that has not answered for startTimeout, so that the next Start launches another.
// Containers keep running.
func (c *Containerd) killIfHung(ctx context.Context) error {
	p, err := process.Find(c.pid())
	if err != nil || time.Since(c.silent) < startTimeout {
		return nil // it has ended
	}
	c.cfg.Log.LogAttrs(ctx, slog.LevelError, "killing containerd, which does not answer", slog.Int("pid", p.PID))
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	return p.Kill(ctx)
}

// answer waits until containerd responds.
func (c *Containerd) answer(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 60*time.Second)
	defer cancel()
	for {
		client, err := ctd.New(c.Address(), ctd.WithTimeout(2*time.Second))
		if err == nil {
			_, err = client.Version(ctx)
			err = errors.Join(err, client.Close())
		}
		if err == nil {
			return nil
		}
		if c.pid() == 0 {
			return fmt.Errorf("containerd exited during startup, see %s", c.LogPath())
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return ErrSilent
		}
	}
}

// pid returns the process id of our running containerd, 0 if there is none.
func (c *Containerd) pid() int {
	pid := int(c.unsaved.Load())
	if pid == 0 {
		b, _ := os.ReadFile(filepath.Join(c.cfg.Dir, "pid")) // without a valid file there is no number
		pid, _ = strconv.Atoi(strings.TrimSpace(string(b)))
	}
	if pid <= 1 {
		return 0
	}
	// Guard against PID reuse: our process has our configuration file on its command line.
	cmdline, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil || !strings.Contains(string(cmdline), c.config()) {
		return 0
	}
	return pid
}

func (c *Containerd) config() string { return filepath.Join(c.cfg.Dir, "config.toml") }

func (c *Containerd) launch(ctx context.Context) error {
	sockets := filepath.Join(c.cfg.State, "s") // of shims
	for _, dir := range []string{c.cfg.Dir, sockets} {
		if err := os.MkdirAll(dir, 0o711); err != nil {
			return fmt.Errorf("start containerd: %w", err)
		}
	}
	if err := c.checkData(ctx); err != nil {
		return err
	}
	// What a killed containerd left.
	if err := os.Remove(c.Address()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("start containerd: %w", err)
	}
	var text strings.Builder
	err := template.Must(template.New("").Parse(configTemplate)).Execute(&text, map[string]string{
		"Root":    filepath.Join(c.cfg.Dir, "root"),
		"State":   filepath.Join(c.cfg.State, "c"),
		"Address": c.Address(),
		"TTRPC":   c.Address() + ".ttrpc",
		"Sockets": sockets,
	})
	if err != nil {
		return fmt.Errorf("write containerd configuration: %w", err)
	}
	if old, _ := os.ReadFile(c.config()); string(old) != text.String() { // the disk may be full
		if err := os.WriteFile(c.config(), []byte(text.String()), 0o600); err != nil {
			return fmt.Errorf("write containerd configuration: %w", err)
		}
	}
	if c.runtime().enter != "" {
		if err := shareMounts(); err != nil {
			return err
		}
	}
	logFile, err := process.OpenLog(c.LogPath())
	if err != nil {
		return fmt.Errorf("start containerd: %w", err)
	}
	defer func() { _ = logFile.Close() }() // the child has its own descriptor
	argv := c.runtime().wrap(c.cfg.Program, "--config", c.config(), "--log-level", "warn")
	cmd := process.Detached(argv[0], argv[1:], logFile)
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start containerd: %w", err)
	}
	go func() { _ = cmd.Wait() }() // reap it if it ends before us; supervise sees that it is gone
	c.silent = time.Time{}
	c.savePID(cmd.Process.Pid)
	return nil
}

// shareMounts makes mounts propagate between our namespace and containerd's. Machines with systemd have it so from the
// start.
func shareMounts() error {
	if shared, err := rootShared("self"); err != nil || shared {
		return err
	}
	if err := unix.Mount("", "/", "", unix.MS_SHARED|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("make mounts shared: %w", err)
	}
	return nil
}

// Isolated reports whether mounts cannot propagate out of containerd's mount namespace. That is the case for a
// containerd that Skep 0.10 or older started for crun beside cgroup v1.
func (c *Containerd) Isolated() bool {
	if c.runtime().enter == "" {
		return false
	}
	shared, err := rootShared(strconv.Itoa(c.pid()))
	return err == nil && !shared
}

// rootShared reports whether the root mount of a process is shared.
func rootShared(pid string) (bool, error) {
	b, err := os.ReadFile(filepath.Join("/proc", pid, "mountinfo"))
	if err != nil {
		return false, fmt.Errorf("read mounts: %w", err)
	}
	for line := range strings.SplitSeq(string(b), "\n") {
		f := strings.Fields(line)
		if len(f) > 6 && f[4] == "/" && strings.HasPrefix(f[6], "shared:") {
			return true, nil
		}
	}
	return false, nil
}
