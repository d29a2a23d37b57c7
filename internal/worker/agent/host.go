package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// This file tracks whether the node can start tasks. The failure of one task does not show that, because its image or its
// settings may be the cause. So the engine's probes decide, which run after each such failure.

const (
	// hangTimeout is how long a write or a probe may take before the node counts as unable to start tasks.
	hangTimeout = 30 * time.Second
	// idleProbeInterval is the time between probes of the disk of a healthy node, and faultProbeInterval that between all
	// probes of a faulty one.
	idleProbeInterval  = 30 * time.Second
	faultProbeInterval = 5 * time.Second
	// unconfirmedFor is how long a failed write counts although the probes succeed, as when a large image does not fit.
	unconfirmedFor = time.Minute
)

// errHangs is the cause of the faults that make calls hang.
var errHangs = errors.New("has not responded for " + hangTimeout.String())

var (
	errDiskHangs    = fmt.Errorf("the disk of its data root %w", errHangs)
	errRuntimeHangs = fmt.Errorf("its container runtime %w", errHangs)
)

// hostMonitor knows why the node cannot start tasks. It is safe for concurrent use.
type hostMonitor struct {
	prober runtime.HostProber // may be nil
	db     *stallGuard
	log    *slog.Logger
	// requests carries the channels of those who wait for the result of a probe. Each has room for it.
	requests chan chan<- error
	// failed is signaled when a write has failed, and changed when the cause has changed.
	failed, changed chan struct{}
	// stopped is closed when run has returned.
	stopped chan struct{}

	mu    sync.Mutex
	cause string // "" while the node can start tasks
	// holdUntil is the time before which a successful probe does not end the fault.
	holdUntil time.Time
}

func newHostMonitor(engine Engine, db *stallGuard, log *slog.Logger) *hostMonitor {
	prober, _ := engine.(runtime.HostProber)
	return &hostMonitor{
		prober: prober, db: db, log: log,
		requests: make(chan chan<- error), failed: make(chan struct{}, 1), changed: make(chan struct{}, 1), stopped: make(chan struct{}),
	}
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// fault returns why the node cannot start tasks, or "".
func (h *hostMonitor) fault() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.cause
}

// writeFailed records a write that has failed for a cause of the node. A known cause is kept, since a probe describes
// it best.
func (h *hostMonitor) writeFailed(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.holdUntil = time.Now().Add(unconfirmedFor)
	if h.cause == "" {
		h.setCause(err.Error())
		signal(h.failed)
	}
}

// probed records the result of a probe, and reports whether the node has recovered.
func (h *hostMonitor) probed(err error) (recovered bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case err != nil:
		h.holdUntil = time.Time{}
		h.setCause(err.Error())
	case h.cause != "" && !time.Now().Before(h.holdUntil):
		h.setCause("")
		return true
	}
	return false
}

// setCause changes the cause. Callers hold mu.
func (h *hostMonitor) setCause(cause string) {
	if cause != h.cause {
		h.cause = cause
		signal(h.changed)
	}
}

// check probes the host and returns its fault, or nil. It also returns nil when ctx ends, or the monitor has stopped.
func (h *hostMonitor) check(ctx context.Context) error {
	result := make(chan error, 1)
	select {
	case h.requests <- result:
	case <-h.stopped:
	case <-ctx.Done():
	}
	select {
	case err := <-result:
		return err
	case <-h.stopped:
	case <-ctx.Done():
	}
	return nil
}

// lowOnSpace reports whether little space is left in the data root.
func (h *hostMonitor) lowOnSpace() bool { return h.prober != nil && h.prober.LowOnSpace() }

// run probes the host until ctx ends. It calls recovered when a fault has ended.
func (h *hostMonitor) run(ctx context.Context, recovered func()) {
	defer close(h.stopped)
	var p probes
	signal(h.failed) // a fault may have outlived the previous daemon
	for logged := ""; ; {
		interval := idleProbeInterval
		if h.fault() != "" {
			interval = faultProbeInterval
		}
		var waiting []chan<- error
		all := true
		select {
		case <-ctx.Done():
			return
		case first := <-h.requests:
			waiting = h.waitingWith(first)
		case <-h.failed:
		case <-time.After(interval):
			all = h.fault() != ""
		}
		err := h.probe(ctx, &p, all)
		if ctx.Err() != nil {
			return
		}
		if h.probed(err) {
			h.log.Info("node can start tasks again")
			logged = ""
			recovered()
		} else if cause := h.fault(); cause != logged {
			h.log.Error("node cannot start tasks", slog.String("cause", cause))
			logged = cause
		}
		for _, result := range waiting {
			result <- err
		}
	}
}

// waitingWith returns a request with all others that are waiting, so that they share one probe.
func (h *hostMonitor) waitingWith(first chan<- error) []chan<- error {
	for waiting := []chan<- error{first}; ; {
		select {
		case next := <-h.requests:
			waiting = append(waiting, next)
		default:
			return waiting
		}
	}
}

// probes holds the results of the probes that have timed out and not returned yet.
type probes struct{ disk, runtime <-chan error }

// probe tests the disk and, if all is set, the runtime.
func (h *hostMonitor) probe(ctx context.Context, p *probes, all bool) error {
	switch {
	case h.db.stalled():
		return errDiskHangs
	case h.prober == nil:
		return nil
	}
	if err := probeOnce(ctx, &p.disk, errDiskHangs, h.prober.ProbeDisk); err != nil || !all {
		return err
	}
	return probeOnce(ctx, &p.runtime, errRuntimeHangs, func() error { return h.prober.ProbeRuntime(ctx) })
}

// probeOnce runs a probe, unless the previous one still hangs. It returns hangs for a probe that does.
func probeOnce(ctx context.Context, overdue *<-chan error, hangs error, probe func() error) error {
	if *overdue != nil {
		select {
		case <-*overdue: //nolint:errcheck // the result is outdated
			*overdue = nil
		default:
			return hangs
		}
	}
	done := make(chan error, 1)
	go func() { done <- probe() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(hangTimeout):
		*overdue = done
		return hangs
	}
}

// reportStartFault keeps the leader informed until the session ends. sent is the cause with which the session was opened.
func (a *Agent) reportStartFault(ctx context.Context, conn grpc.ClientConnInterface, session, sent string) error {
	client, host := skepv1.NewPresenceClient(conn), a.worker.host
	for known := true; ; {
		cause := host.fault()
		if known && cause == sent {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-host.changed:
				continue
			}
		}
		call, cancel := context.WithTimeout(ctx, callTimeout)
		_, err := client.ReportStartFault(call, &skepv1.ReportStartFaultRequest{SessionId: session, Cause: cause})
		cancel()
		unsupported := status.Code(err) == codes.Unimplemented || status.Code(err) == codes.PermissionDenied // as by Docker's managers
		sent, known = cause, err == nil || unsupported
		if known {
			continue
		}
		a.cfg.Log.Debug("start fault not reported", slog.Any("error", err))
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
}
