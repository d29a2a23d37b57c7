package shim

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/types/known/emptypb"
)

// This file gives an exec the daemon's own pipes, where containerd's service would copy between two sets of pipes.

// pipePrefix begins the name of a link to a pipe, which ends with the pipe's inode number.
const pipePrefix = "pipe-"

// LinkPipe creates a link in a directory through which a shim can open a pipe of this process. A shim that does not know
// such links treats it as a FIFO. Remove the link before the file is closed.
func LinkPipe(dir string, pipe *os.File) (path string, _ error) {
	name, err := pipeName(int(pipe.Fd()))
	if err != nil {
		return "", err
	}
	path = filepath.Join(dir, name)
	return path, os.Symlink(fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), pipe.Fd()), path)
}

func pipeName(fd int) (string, error) {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return "", err
	}
	if st.Mode&unix.S_IFMT != unix.S_IFIFO {
		return "", errors.New("not a pipe")
	}
	return fmt.Sprint(pipePrefix, st.Ino), nil
}

func isPipePath(path string) bool { return strings.HasPrefix(filepath.Base(path), pipePrefix) }

// execPipes holds the pipes of execs. The zero value is ready, and its methods may be called from any goroutine.
type execPipes struct {
	mu     sync.Mutex
	byExec map[string]*pipeEnds
}

// pipeEnds are the ends of the pipes of one exec, by file descriptor. Those of a missing input are nil.
type pipeEnds struct {
	task string
	// given are for the process. kept are the opposite ends: if the daemon exits, the process must neither get SIGPIPE nor
	// take a part of its input for the whole.
	given, kept [3]*os.File
}

// open opens the pipes that a request names.
func (p *execPipes) open(r *taskapi.ExecProcessRequest) error {
	ends := &pipeEnds{task: r.ID}
	for fd, path := range []string{r.Stdin, r.Stdout, r.Stderr} {
		if path == "" {
			continue
		}
		reader, readErr := openPipe(path, unix.O_RDONLY)
		writer, writeErr := openPipe(path, unix.O_WRONLY)
		ends.given[fd], ends.kept[fd] = writer, reader
		if fd == unix.Stdin {
			ends.given[fd], ends.kept[fd] = reader, writer
		}
		if err := errors.Join(readErr, writeErr); err != nil {
			closeFiles(append(ends.given[:], ends.kept[:]...))
			return fmt.Errorf("open the streams of an exec: %w", err)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byExec == nil {
		p.byExec = map[string]*pipeEnds{}
	}
	p.byExec[r.ExecID] = ends
	return nil
}

// openPipe returns a blocking file, as programs expect. [os.OpenFile] would make it non-blocking.
func openPipe(path string, mode int) (*os.File, error) {
	fd, err := unix.Open(path, mode|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), path)
	if name, _ := pipeName(fd); name != filepath.Base(path) { // the descriptor has been reused for another file
		return nil, errors.Join(fmt.Errorf("%s is closed", path), f.Close())
	}
	return f, nil
}

func closeFiles(files []*os.File) {
	for _, f := range files {
		_ = f.Close() // it may be nil or closed
	}
}

// connect gives a command of the OCI runtime the pipes of the exec that it starts, if there are any.
func (p *execPipes) connect(cmd *exec.Cmd) {
	i := slices.Index(cmd.Args, "--pid-file")
	if i < 0 || i+1 == len(cmd.Args) {
		return
	}
	p.with(strings.TrimSuffix(filepath.Base(cmd.Args[i+1]), ".pid"), func(ends *pipeEnds) {
		if ends.given[unix.Stdin] != nil {
			cmd.Stdin = ends.given[unix.Stdin]
		}
		cmd.Stdout, cmd.Stderr = ends.given[unix.Stdout], ends.given[unix.Stderr]
	})
}

// with calls f with the pipes of an exec, if it has any.
func (p *execPipes) with(execID string, f func(*pipeEnds)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if ends := p.byExec[execID]; ends != nil {
		f(ends)
	}
}

// release closes the pipes of an exec, or of all execs of a task if execID is empty.
func (p *execPipes) release(task, execID string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, ends := range p.byExec {
		if ends.task == task && (execID == "" || id == execID) {
			closeFiles(append(ends.given[:], ends.kept[:]...))
			delete(p.byExec, id)
		}
	}
}

// Exec registers an exec.
func (t *Tasks) Exec(ctx context.Context, r *taskapi.ExecProcessRequest) (*emptypb.Empty, error) {
	if r.Terminal || !isPipePath(r.Stdout) || !isPipePath(r.Stderr) {
		return t.TTRPCTaskService.Exec(ctx, r)
	}
	if err := t.pipes.open(r); err != nil {
		return nil, err
	}
	r.Stdin, r.Stdout, r.Stderr = "", "", ""
	resp, err := t.TTRPCTaskService.Exec(ctx, r)
	if err != nil {
		t.pipes.release(r.ID, r.ExecID)
	}
	return resp, err
}

// CloseIO ends the input of a task or an exec.
func (t *Tasks) CloseIO(ctx context.Context, r *taskapi.CloseIORequest) (*emptypb.Empty, error) {
	t.pipes.with(r.ExecID, func(ends *pipeEnds) { closeFiles(ends.kept[:1]) })
	return t.TTRPCTaskService.CloseIO(ctx, r)
}
