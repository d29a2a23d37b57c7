package process

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Command is a program to start in the background.
type Command struct {
	Path string
	Args []string // without the program's own name
	Env  []string
	Dir  string
	// Log is the file that gets its output, appended and readable by its owner only.
	Log string
	// Enter, if set, runs on the thread that starts the program; the namespaces that it
	// enters are the program's, and this process keeps its own.
	Enter func() error
}

// maxLogSize is the size in bytes above which OpenLog rotates a log.
const maxLogSize = 10 << 20

// OpenLog opens the log of a program that is about to start, for appending. A log of more than 10 MiB is first renamed
// to PATH.1.
func OpenLog(path string) (*os.File, error) {
	if info, err := os.Stat(path); err == nil && info.Size() > maxLogSize {
		_ = os.Rename(path, path+".1") // at worst the log grows
	}
	log, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open log: %w", err)
	}
	return log, nil
}

// Detached returns a command that runs in the root directory and in its own session, so that it outlives the caller
// and gets no signals from the caller's terminal. It is for callers that need more control than Start gives.
func Detached(path string, args []string, log *os.File) *exec.Cmd {
	cmd := exec.Command(path, args...) //nolint:noctx // it outlives every context
	cmd.Stdout, cmd.Stderr, cmd.Dir = log, log, "/"
	cmd.SysProcAttr = &unix.SysProcAttr{Setsid: true}
	return cmd
}

// Start starts a program with Detached and OpenLog.
func Start(c Command) (Process, error) {
	log, err := OpenLog(c.Log)
	if err != nil {
		return Process{}, err
	}
	defer log.Close() //nolint:errcheck // the child holds its own copy
	cmd := Detached(c.Path, c.Args, log)
	cmd.Env, cmd.Dir = c.Env, c.Dir
	done := make(chan error, 1)
	go func() {
		// The thread is not unlocked: a thread that entered other namespaces must die
		// with its goroutine rather than serve others.
		runtime.LockOSThread()
		if c.Enter != nil {
			if err := c.Enter(); err != nil {
				done <- err
				return
			}
		}
		done <- cmd.Start()
	}()
	if err := <-done; err != nil {
		return Process{}, fmt.Errorf("start %s: %w", filepath.Base(c.Path), err)
	}
	p, err := Find(cmd.Process.Pid)
	if err != nil {
		return Process{}, fmt.Errorf("start %s: %w", filepath.Base(c.Path), err)
	}
	go func() { _ = cmd.Wait() }() // reaps it should it end before this process does
	return p, nil
}

// Tail returns the last lines of a log file, at most max bytes, for error messages.
func Tail(path string, limit int64) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close() //nolint:errcheck // only read
	if info, err := f.Stat(); err == nil && info.Size() > limit {
		if _, err := f.Seek(-limit, io.SeekEnd); err != nil {
			return ""
		}
	}
	data, err := io.ReadAll(io.LimitReader(f, limit))
	if err != nil {
		return ""
	}
	return string(data)
}

// Ping checks whether the API on a Unix socket is ready. It writes the HTTP request by hand, because net/http would
// increase the memory use of the small programs that import this package.
func Ping(ctx context.Context, socket string) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	var d net.Dialer
	conn, err := d.DialContext(ctx, "unix", socket)
	if err != nil {
		return fmt.Errorf("ping: %w", err)
	}
	defer conn.Close() //nolint:errcheck // only the status counts
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
	if _, err := io.WriteString(conn, "GET /_ping HTTP/1.1\r\nHost: skep\r\nConnection: close\r\n\r\n"); err != nil {
		return fmt.Errorf("ping: %w", err)
	}
	status, err := bufio.NewReader(conn).ReadString('\n')
	if err != nil {
		return fmt.Errorf("ping: %w", err)
	}
	if _, code, _ := strings.Cut(strings.TrimSpace(status), " "); !strings.HasPrefix(code, "200") {
		return fmt.Errorf("ping: %s", code)
	}
	return nil
}
