package containerd

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/dataroot"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/supervise"
)

// An engine opens whatever state containerd and the OCI runtime are in, because the daemon must go on to run a manager,
// and to report the fault. It boots in the background, and starts no container until it has.

const (
	// answerTimeout is how long one attempt to boot waits for containerd.
	answerTimeout = 15 * time.Second
	// bootTimeout bounds how long New waits for the containers that are to run again.
	bootTimeout = 15 * time.Second
	// openTimeout bounds how long New waits in all.
	openTimeout = 45 * time.Second
)

// boot is the progress of Engine.runBoot.
type boot struct {
	done    chan struct{}         // closed when the records agree with containerd
	settled chan struct{}         // closed when the boot is complete, or its first attempt has failed
	last    atomic.Pointer[error] // why the last attempt failed; nil before
}

// cause returns why the boot is not done, or nil.
func (b *boot) cause() error {
	select {
	case <-b.done:
		return nil
	default:
	}
	if last := b.last.Load(); last != nil {
		return *last
	}
	return errors.New("it is still starting")
}

// failure returns the error for an operation that needs containerd, or nil if the boot is done.
func (b *boot) failure() error {
	if err := b.cause(); err != nil {
		return model.Wrap(model.Unavailable, err, "the container runtime is not available")
	}
	return nil
}

// await is failure after as long a wait as calls have while containerd restarts.
func (b *boot) await(ctx context.Context) error {
	if b.cause() == nil {
		return nil
	}
	select {
	case <-b.done:
	case <-ctx.Done():
	case <-time.After(outage):
	}
	return b.failure()
}

// startBoot boots the engine in the background, and waits until that has settled.
func (e *Engine) startBoot(ctx context.Context) error {
	e.background(e.runBoot)
	select {
	case <-e.boot.settled:
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(openTimeout):
		e.log.LogAttrs(ctx, slog.LevelWarn, "the container runtime is still starting", slog.Duration("after", openTimeout))
	}
	if err := e.boot.cause(); errors.Is(err, supervise.ErrMoved) { // its containers would write to the former path
		return err
	}
	return nil
}

// runBoot connects to containerd, for as long as that takes, and takes over the containers.
func (e *Engine) runBoot(ctx context.Context) {
	settle := sync.OnceFunc(func() { close(e.boot.settled) })
	defer settle()
	if _, err := e.runtimes.current(ctx); err != nil {
		e.log.LogAttrs(ctx, slog.LevelError, "no container can start", slog.Any("error", err))
	}
	e.plugins.Resume(ctx) // they do not need containerd, and containers may need them
	hasReleased := false
	for retry := backoff.NewRetries(e.log, "container runtime"); ; {
		err := e.reachContainerd(ctx)
		if err == nil {
			err = e.reconcile(ctx, true)
		}
		if err == nil {
			retry.Recovered()
			break
		}
		if e.boot.last.Store(&err); ctx.Err() != nil || errors.Is(err, supervise.ErrMoved) {
			return
		}
		e.releaseDead(ctx)
		settle()
		if backoff.Sleep(ctx, retry.Failed(err)) != nil {
			return
		}
		// Something may have taken the space that the daemon has released. The rest is for `skep disk prune`.
		if e.own != nil && !hasReleased {
			hasReleased = dataroot.ReleaseReserve(e.cfg.Root)
		}
	}
	close(e.boot.done)
	e.finishFound(ctx)
	e.thawAll(ctx)
}

// reachContainerd starts our containerd if necessary, or checks that the external one answers.
func (e *Engine) reachContainerd(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	if e.own != nil {
		return e.own.Start(ctx)
	}
	if _, err := e.client.Version(ctx); err != nil {
		return supervise.ErrSilent // the error itself differs from one time to the next
	}
	return nil
}

// releaseDead records the exit of containers whose process is gone, without containerd. Their tasks would otherwise count
// as running, as after a reboot, and never be replaced.
func (e *Engine) releaseDead(ctx context.Context) {
	for _, c := range e.all() {
		if !c.tryAcquire() {
			continue
		}
		if s := e.view(c); isRunning(s) && s.Pid > 0 && (s.BootID != e.bootID || errors.Is(unix.Kill(s.Pid, 0), unix.ESRCH)) {
			x, _ := e.lostExit(s, nil)
			if err := e.releaseRun(ctx, c, x); err != nil {
				e.log.LogAttrs(ctx, slog.LevelError, "container exit was not recorded", slog.String("container_id", c.id), slog.Any("error", err))
			}
		}
		c.release()
	}
}

// finishFound records the exit of containers that exited while the daemon was down, and restarts those that need
// it. It returns once all have been attempted, so that dependents of containers with a restart policy find them
// running, as with Docker.
func (e *Engine) finishFound(ctx context.Context) {
	var all sync.WaitGroup
	for _, f := range e.found {
		all.Add(1)
		e.background(func(ctx context.Context) {
			defer all.Done()
			f(ctx)
		})
	}
	e.found = nil
	tried := make(chan struct{})
	go func() {
		all.Wait()
		close(tried)
	}()
	select {
	case <-tried:
	case <-ctx.Done():
	case <-time.After(bootTimeout):
		e.log.LogAttrs(ctx, slog.LevelWarn, "containers with a restart policy are still being started", slog.Duration("after", bootTimeout))
	}
}
