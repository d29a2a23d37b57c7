// Package execs runs additional processes in running containers: those of `docker exec`, and health checks.
//
// A Manager owns the execs, from their creation until they expire, and is safe for concurrent use. While it holds its
// lock it calls only Container.ID, so its methods that take a container ID may be called with any lock held. What a
// process may do and see is left to the Container.
package execs

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	ctd "github.com/containerd/containerd/v2/client"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/spool"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
	"github.com/skep-dev/skep/internal/worker/userns"
)

// retention is how long an exec that has ended can still be inspected.
const retention = 5 * time.Minute

// Container is the container in which an exec runs.
type Container interface {
	ID() string
	// Status returns its current state.
	Status() container.ContainerState
	// KeepThawed waits for a short pause by the daemon to end, and prevents the next until release is called, once or more.
	KeepThawed(ctx context.Context) (release func())
	// Prepare returns what is needed to start a process in it.
	Prepare(ctx context.Context, req *container.ExecCreateRequest) (Launch, error)
	// Emit publishes a container event. attributes are pairs of key and value.
	Emit(action events.Action, attributes ...string)
}

// Launch describes a process to start.
type Launch struct {
	Task ctd.Task
	// Service is the task service of Task's client.
	Service tasks.TasksClient
	Spec    *specs.Process
	// OOMScore is the container's oom_score_adj.
	OOMScore int
	UserNS   userns.Mapping
}

// Config configures a Manager. All fields but SharePipes are required.
type Config struct {
	// FIFODir holds the pipes of the processes' streams.
	FIFODir string
	// SharePipes is set if the shims descend from this program, and so may open its pipes.
	SharePipes bool
	// Background runs work that outlives a call in a goroutine, whose context ends when the daemon shuts down.
	Background func(func(ctx context.Context))
	Log        *slog.Logger
}

// Manager holds the execs of all containers. Contexts passed to it must carry containerd's namespace.
type Manager struct {
	cfg Config

	mu          sync.Mutex
	execs       map[string]*exec            // by ID
	byContainer map[string]map[string]*exec // by container ID, then by ID
}

// exec is one exec. Manager.mu guards the fields after req.
type exec struct {
	id  string
	c   Container
	req *container.ExecCreateRequest

	started  bool
	running  bool
	exitCode *int
	pid      int
	process  ctd.Process
	size     [2]uint32 // width and height requested before the process started
	expire   *time.Timer
}

// New returns a Manager without execs.
func New(cfg Config) *Manager {
	return &Manager{cfg: cfg, execs: map[string]*exec{}, byContainer: map[string]map[string]*exec{}}
}

// Create registers an exec in a running container and returns its ID.
func (m *Manager) Create(ctx context.Context, c Container, req *container.ExecCreateRequest) (string, error) {
	if len(req.Cmd) == 0 {
		return "", model.Errorf(model.Invalid, "No exec command specified")
	}
	defer c.KeepThawed(ctx)()
	if err := checkRunning(c); err != nil {
		return "", err
	}
	id, err := docker.NewContainerID(rand.Reader)
	if err != nil {
		return "", err
	}
	x := &exec{id: id, c: c, req: new(*req)}
	if size := req.ConsoleSize; size != nil {
		x.size = [2]uint32{uint32(size[1]), uint32(size[0])}
	}
	containerID := c.ID()
	m.mu.Lock()
	if m.byContainer[containerID] == nil {
		m.byContainer[containerID] = map[string]*exec{}
	}
	m.execs[id], m.byContainer[containerID][id] = x, x
	m.mu.Unlock()
	c.Emit(events.ActionExecCreate+events.Action(": "+strings.Join(req.Cmd, " ")), "execID", id)
	return id, nil
}

// checkRunning returns Docker's error if no process can be started in c.
func checkRunning(c Container) error {
	switch c.Status() {
	case container.StateRunning:
		return nil
	case container.StatePaused:
		return model.Errorf(model.Conflict, "Container %s is paused, unpause the container before exec", c.ID())
	default:
		return model.Errorf(model.Conflict, "container %s is not running", c.ID())
	}
}

func (m *Manager) find(id string) (*exec, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if x := m.execs[id]; x != nil {
		return x, nil
	}
	return nil, docker.NoSuchExec(id)
}

// Start runs an exec. If any stream is attached, it returns when the process has exited and its output is delivered;
// otherwise, once it has started.
func (m *Manager) Start(ctx context.Context, id string, stdio runtime.Stdio) error {
	x, err := m.find(id)
	if err != nil {
		return err
	}
	m.mu.Lock()
	again := x.started
	x.started = true
	m.mu.Unlock()
	if again {
		return model.Errorf(model.Conflict, "exec command %s has already run", id)
	}
	allowPause := x.c.KeepThawed(ctx)
	defer allowPause()
	if err := checkRunning(x.c); err != nil {
		return err
	}
	attached := stdio.Stdin != nil || stdio.Stdout != nil || stdio.Stderr != nil
	out, release := spool.New(ctx)
	defer release()
	stdio.Stdout, stdio.Stderr = out.Writer(stdio.Stdout), out.Writer(stdio.Stderr)
	run, err := m.launch(ctx, x, stdio, attached)
	allowPause()
	if err != nil {
		m.finish(x, docker.StartExitCode(err))
		return err
	}
	if !attached {
		m.cfg.Background(func(ctx context.Context) {
			if err := m.await(ctx, run, nil); err != nil && ctx.Err() == nil {
				m.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "detached exec failed", slog.String("exec_id", id), slog.Any("error", err))
			}
		})
		return nil
	}
	return m.await(ctx, run, out)
}

// Inspect describes an exec.
func (m *Manager) Inspect(id string) (*container.ExecInspectResponse, error) {
	x, err := m.find(id)
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	privileged := x.req.Privileged
	return &container.ExecInspectResponse{
		ID: x.id, Running: x.running, ExitCode: x.exitCode, ContainerID: x.c.ID(), Pid: x.pid,
		OpenStdin: x.req.AttachStdin, OpenStdout: x.req.AttachStdout, OpenStderr: x.req.AttachStderr,
		DetachKeys: []byte(x.req.DetachKeys),
		ProcessConfig: &container.ExecProcessConfig{
			Tty: x.req.Tty, Entrypoint: x.req.Cmd[0], Arguments: x.req.Cmd[1:], Privileged: &privileged, User: x.req.User,
		},
	}, nil
}

// Resize sets the size of an exec's terminal. If the exec has not started, the size applies when it does.
func (m *Manager) Resize(ctx context.Context, id string, width, height uint32) error {
	x, err := m.find(id)
	if err != nil {
		return err
	}
	m.mu.Lock()
	process := x.process
	if process == nil && !x.started {
		x.size = [2]uint32{width, height}
	}
	m.mu.Unlock()
	if s := x.c.Status(); s != container.StateRunning && s != container.StatePaused {
		return model.Errorf(model.Conflict, "container %s is not running", x.c.ID())
	}
	if process == nil {
		return model.Errorf(model.Conflict, "exec process is not started")
	}
	if err := process.Resize(ctx, width, height); err != nil {
		return fmt.Errorf("resize exec: %w", err)
	}
	return nil
}

// Kill kills the process of an exec, if it has one, and the process group that it leads.
func (m *Manager) Kill(ctx context.Context, id string) error {
	x, err := m.find(id)
	if err != nil {
		return err
	}
	m.mu.Lock()
	process, pid := x.process, x.pid
	m.mu.Unlock()
	if process == nil {
		return nil
	}
	if group, err := syscall.Getpgid(pid); err == nil && pid > 1 && group == pid && syscall.Kill(-group, syscall.SIGKILL) == nil {
		return nil
	}
	if err := process.Kill(ctx, syscall.SIGKILL); err != nil {
		return fmt.Errorf("kill exec: %w", err)
	}
	return nil
}

// IDs returns the IDs of a container's execs that have not ended, sorted.
func (m *Manager) IDs(containerID string) []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	execs := m.byContainer[containerID]
	return slices.DeleteFunc(slices.Sorted(maps.Keys(execs)), func(id string) bool { return execs[id].exitCode != nil })
}

// ContainerExited lets the execs that never started in a container expire. The others expire after they end.
func (m *Manager) ContainerExited(containerID string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, x := range m.byContainer[containerID] {
		if !x.started && x.expire == nil {
			m.expireLater(x)
		}
	}
}

// ContainerRemoved deletes a container's execs. One that still runs stays until it has ended and expired.
func (m *Manager) ContainerRemoved(containerID string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, x := range m.byContainer[containerID] {
		m.drop(x)
	}
}

// finish records the exit code of an exec, unless it has one.
func (m *Manager) finish(x *exec, code int) {
	m.mu.Lock()
	if x.exitCode != nil {
		m.mu.Unlock()
		return
	}
	x.running, x.exitCode, x.process = false, &code, nil
	m.expireLater(x)
	m.mu.Unlock()
	x.c.Emit(events.ActionExecDie, "execID", x.id, "exitCode", strconv.Itoa(code))
}

// expireLater drops an exec after the retention period. Callers hold mu.
func (m *Manager) expireLater(x *exec) {
	x.expire = time.AfterFunc(retention, func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.drop(x)
	})
}

// drop deletes an exec unless it is still running. Callers hold mu.
func (m *Manager) drop(x *exec) {
	if x.started && x.exitCode == nil {
		return // it expires after finish
	}
	containerID := x.c.ID()
	delete(m.execs, x.id)
	delete(m.byContainer[containerID], x.id)
	if len(m.byContainer[containerID]) == 0 {
		delete(m.byContainer, containerID)
	}
	if x.expire != nil {
		x.expire.Stop()
	}
}
