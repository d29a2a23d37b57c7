package execs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	ctd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/pkg/cio"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/moby/moby/api/types/events"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/spool"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
	"github.com/skep-dev/skep/internal/worker/userns"
)

// running is an exec whose process has started.
type running struct {
	x       *exec
	process ctd.Process
	service tasks.TasksClient
	exit    <-chan ctd.ExitStatus
	whole   bool // as in runtime.Stdio
}

// launch starts the process of an exec.
func (m *Manager) launch(ctx context.Context, x *exec, stdio runtime.Stdio, attached bool) (*running, error) {
	l, err := x.c.Prepare(ctx, x.req)
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	size := x.size
	m.mu.Unlock()
	if x.req.Tty && size[0] > 0 { // programs read it as soon as they run
		l.Spec.ConsoleSize = &specs.Box{Width: uint(size[0]), Height: uint(size[1])}
	}
	var process ctd.Process
	// The process must learn that its input has ended, also if that happens before it runs.
	ready := make(chan struct{})
	input := stdio.Stdin
	if input != nil {
		input = &eofNotifier{r: input, notify: func() {
			go func() {
				<-ready
				if process != nil {
					_ = process.CloseIO(context.WithoutCancel(ctx), ctd.WithStdinCloser) // it may have ended
				}
			}()
		}}
	}
	defer close(ready) // a process that has not started would miss the EOF
	process, err = l.Task.Exec(ctx, x.id, l.Spec, m.streams(x.req.Tty, input, stdio, attached, l.UserNS))
	if err != nil {
		return nil, docker.StartError(err)
	}
	exit, err := process.Wait(context.WithoutCancel(ctx))
	if err == nil {
		err = process.Start(ctx)
	}
	if err != nil {
		_, derr := process.Delete(context.WithoutCancel(ctx))
		closeStreams(process)
		return nil, errors.Join(docker.StartError(err), ignoreNotFound(derr))
	}
	if p, ok := process.IO().(*pipes); ok {
		p.started()
	}
	// With crun an exec would inherit the score of the shim, which the kernel is to kill last.
	if err := setOOMScore(int(process.Pid()), l.OOMScore); err != nil {
		m.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "cannot give an exec its container's OOM score", slog.String("exec_id", x.id),
			slog.Any("error", err))
	}
	m.mu.Lock()
	x.running, x.pid, x.process = true, int(process.Pid()), process
	size = x.size
	m.mu.Unlock()
	x.c.Emit(events.ActionExecStart+events.Action(": "+strings.Join(x.req.Cmd, " ")), "execID", x.id)
	if x.req.Tty && size[0] > 0 {
		_ = process.Resize(ctx, size[0], size[1]) // the client asks again when it draws
	}
	return &running{x: x, process: process, service: l.Service, exit: exit, whole: stdio.Whole}, nil
}

// eofNotifier calls notify once, when its reader returns EOF or another error.
type eofNotifier struct {
	r      io.Reader
	notify func()
	done   bool
}

func (n *eofNotifier) Read(p []byte) (int, error) {
	k, err := n.r.Read(p)
	if err != nil && !n.done {
		n.done = true
		n.notify()
	}
	return k, err
}

// WriteTo implements [io.WriterTo], so that containerd's client copies input with spool.Copy.
func (n *eofNotifier) WriteTo(w io.Writer) (int64, error) { return spool.Copy(w, n) }

// streams connects the streams of an exec. Unattached output is read and discarded, or the
// process would block on it.
func (m *Manager) streams(tty bool, input io.Reader, stdio runtime.Stdio, attached bool, owner userns.Mapping) cio.Creator {
	if !attached && !tty { // shims copy a terminal's output to a pipe only
		return cio.LogURI(&url.URL{Scheme: "file", Path: "/dev/null"})
	}
	stdout, stderr := stdio.Stdout, stdio.Stderr
	if stdout == nil {
		stdout = io.Discard
	}
	if stderr == nil {
		stderr = io.Discard
	}
	if tty {
		return cio.NewCreator(cio.WithStreams(input, draining{stdout}, nil), cio.WithTerminal, cio.WithFIFODir(m.cfg.FIFODir))
	}
	if !m.cfg.SharePipes {
		return cio.NewCreator(cio.WithStreams(input, draining{stdout}, draining{stderr}), cio.WithFIFODir(m.cfg.FIFODir))
	}
	return func(string) (cio.IO, error) {
		p, err := newPipes(m.cfg.FIFODir, input, stdout, stderr, owner)
		if err != nil {
			return nil, err
		}
		return p, nil
	}
}

// draining takes the output of an exec, and discards the rest once the client has gone. The shim keeps the pipe open,
// so the process would otherwise block for ever.
type draining struct{ io.Writer }

// ReadFrom implements [io.ReaderFrom], which containerd's client uses.
func (d draining) ReadFrom(r io.Reader) (int64, error) {
	n, err := spool.Copy(d.Writer, r)
	if err != nil {
		_, _ = io.Copy(io.Discard, r) // until the process ends
	}
	return n, err
}

// await waits for the end of an exec and its output. When ctx ends first the process
// runs on, but without its streams. out carries the output to the client; it is nil for a detached exec.
func (m *Manager) await(ctx context.Context, r *running, out *spool.Queue) error {
	var code int
	select {
	case st := <-r.exit:
		n, _, err := st.Result()
		if err != nil {
			closeStreams(r.process)
			m.finish(r.x, 137)
			return fmt.Errorf("wait for exec: %w", err)
		}
		code = int(n)
	case <-ctx.Done():
		r.process.IO().Cancel()
		m.cfg.Background(func(life context.Context) {
			select {
			case st := <-r.exit:
				m.reap(r)
				m.finish(r.x, int(st.ExitCode()))
			case <-life.Done():
			}
		})
		return ctx.Err()
	}
	defer m.finish(r.x, code)
	if out == nil {
		m.reap(r)
		return nil
	}
	out.Exited()
	cut := m.reap(r)
	if err := out.Flush(); err != nil {
		return fmt.Errorf("send output of exec: %w", err)
	}
	if cut && r.whole && code == 0 {
		return errors.New("it exited while its output was still open, so the output may be incomplete: make it wait for its children")
	}
	return nil
}

// reap waits for the output of an ended exec and has its process deleted. The wait is short, so the writers of the
// output must not block. It reports whether it has cut the output off.
func (m *Manager) reap(r *running) (cut bool) {
	drained := make(chan struct{})
	go func() {
		r.process.IO().Wait()
		close(drained)
	}()
	t := time.NewTimer(2 * time.Second)
	defer t.Stop()
	remove := func(ctx context.Context) {
		// Process.Delete would first ask for the state, which is known.
		_, err := r.service.DeleteProcess(ctx, &tasks.DeleteProcessRequest{ContainerID: r.x.c.ID(), ExecID: r.x.id})
		if ignoreNotFound(errgrpc.ToNative(err)) != nil {
			m.cfg.Log.LogAttrs(ctx, slog.LevelDebug, "exec was not deleted", slog.String("exec_id", r.x.id), slog.Any("error", err))
		}
		closeStreams(r.process)
	}
	select {
	case <-drained:
		m.cfg.Background(remove)
		return false
	case <-t.C:
		// A child of the exec holds its output open. A shim that copies waits another ten seconds for it; the caller must not.
		closeStreams(r.process)
		<-drained
		m.cfg.Background(remove)
		return true
	}
}

// closeStreams closes and removes the pipes of a process. Deleting the process does that only if containerd responds.
func closeStreams(p ctd.Process) {
	p.IO().Cancel()
	_ = p.IO().Close() // they may be closed already
}

// kill kills the process of an exec and its children.
func kill(ctx context.Context, r *running) error {
	if group, ok := ownGroup(int(r.process.Pid())); ok {
		_ = unix.Kill(-group, unix.SIGKILL) // fails only if all have exited
	}
	return ignoreNotFound(r.process.Kill(ctx, unix.SIGKILL))
}

// ownGroup returns the process group that the OCI runtime created for an exec. With runc the process leads it; with
// crun the leader has exited. A group with another leader is not the exec's own.
func ownGroup(pid int) (int, bool) {
	group, err := unix.Getpgid(pid)
	if err != nil || pid <= 1 || group <= 1 {
		return 0, false
	}
	session, err := unix.Getsid(pid)
	return group, err == nil && session == group && (group == pid || errors.Is(unix.Kill(group, 0), unix.ESRCH))
}

// setOOMScore changes the score of a process that runs; one that has ended needs none.
func setOOMScore(pid, score int) error {
	err := os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte(strconv.Itoa(score)), 0)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ESRCH) {
		return nil
	}
	return err
}

func ignoreNotFound(err error) error {
	if errdefs.IsNotFound(err) {
		return nil
	}
	return err
}
