package execs

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// maxProbeOutput bounds what is kept of a health check's output.
const maxProbeOutput = 4096

// Probe runs a health check command in c and returns its exit code and the beginning of its output. The process is
// killed after timeout or when ctx is done. It is not listed among the container's execs, where probes would crowd out
// those that users started.
func (m *Manager) Probe(ctx context.Context, c Container, argv []string, timeout time.Duration) (code int, output string, err error) {
	id, err := docker.NewContainerID(rand.Reader)
	if err != nil {
		return 0, "", err
	}
	out := &limitedBuffer{}
	x := &exec{id: id, c: c, req: &container.ExecCreateRequest{Cmd: argv}, started: true}
	allowPause := c.KeepThawed(ctx)
	run, err := m.launch(ctx, x, runtime.Stdio{Stdout: out, Stderr: out}, true)
	allowPause()
	if err != nil {
		return 0, "", err
	}
	t := time.NewTimer(timeout)
	defer t.Stop()
	select {
	case st := <-run.exit:
		m.reap(run)
		code, _, err := st.Result()
		return int(code), out.String(), err
	case <-t.C:
		err = fmt.Errorf("Health check exceeded timeout (%v): %s", timeout, out) //nolint:staticcheck // Docker's message
	case <-ctx.Done():
		err = ctx.Err()
	}
	killCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	if kill(killCtx, run) == nil {
		m.cfg.Background(func(life context.Context) { // the result does not wait for it
			select {
			case <-run.exit:
				m.reap(run)
			case <-life.Done():
			}
		})
	}
	return 0, "", err
}

// limitedBuffer keeps the first bytes written to it.
type limitedBuffer struct {
	mu sync.Mutex
	b  []byte
}

func (l *limitedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if room := maxProbeOutput - len(l.b); room > 0 {
		l.b = append(l.b, p[:min(room, len(p))]...)
	}
	return len(p), nil
}

func (l *limitedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.b)
}
