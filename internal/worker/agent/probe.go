package agent

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

const (
	// firstProbe is the first interval between the probes of a starting task. It grows by probeGrowth up to
	// lifecycle.ProbeEvery, so that the delay after a program becomes ready is a small part of its start.
	firstProbe  = 20 * time.Millisecond
	probeGrowth = 1.2
	// maxProbeResponse limits what is read of a response, in bytes.
	maxProbeResponse = 64 << 10
)

// LoopbackDialer is implemented by Networks that can connect to a port inside a sandbox.
type LoopbackDialer interface {
	// DialLoopback connects to a TCP port at the loopback address in the network namespace of a process.
	DialLoopback(ctx context.Context, pid int, port uint16) (net.Conn, error)
}

// prober runs the readiness probe of one container. It belongs to the goroutine of run.
type prober struct {
	m         *managed
	probe     *containeropt.Probe
	host      string // of an HTTP probe; "" for localhost
	container *container.InspectResponse
	// starting is the task until its first success, and then nil.
	starting *api.Task
	// firstPassed is when the probe first succeeded while the task was starting.
	firstPassed time.Time
	// command delivers the result of the command that is running; nil if none is.
	command  chan error
	commands sync.WaitGroup
}

// run sends the result of each probe until ctx ends. The interval grows from first to lifecycle.ProbeEvery.
func (p *prober) run(ctx context.Context, first time.Duration, results chan<- error) {
	defer p.commands.Wait()
	intervals := backoff.New(backoff.Policy{First: first, Max: lifecycle.ProbeEvery, Growth: probeGrowth})
	for {
		next := time.After(intervals.Next())
		err := p.once(ctx)
		if ctx.Err() != nil {
			return
		}
		select {
		case results <- err:
		case <-ctx.Done():
			return
		}
		select {
		case <-next:
		case <-ctx.Done():
			return
		}
	}
}

// once returns why the container is not ready, or nil.
func (p *prober) once(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, lifecycle.ProbeEvery)
	defer cancel()
	if p.probe.Command == nil {
		err := p.connect(limited)
		if err != nil && limited.Err() != nil {
			return fmt.Errorf("port %d does not respond within %s", p.probe.Port, lifecycle.ProbeEvery)
		}
		if err != nil {
			return err
		}
		return p.checkReachable()
	}
	// The runtime cannot kill a command, so the next one starts only after it: commands that hang must not pile up.
	late := fmt.Errorf("the command takes longer than %s", lifecycle.ProbeEvery)
	if p.command != nil {
		select {
		case <-p.command: //nolint:errcheck // it came too late
		default:
			return late
		}
	}
	done := make(chan error, 1)
	p.command = done
	p.commands.Go(func() {
		done <- p.m.w.runCommand(ctx, "the command", p.container.ID, containeropt.Hook{Command: p.probe.Command}, nil)
	})
	select {
	case err := <-done:
		p.command = nil
		return err
	case <-limited.Done():
		return late
	}
}

// checkReachable fails if a starting task has passed a TCP or HTTP probe, but other tasks cannot connect to it yet.
func (p *prober) checkReachable() error {
	if p.starting == nil {
		return nil
	}
	if p.firstPassed.IsZero() {
		p.firstPassed = time.Now()
	}
	expected := lifecycle.Expected(p.starting, exposed(p.container), p.m.w.routedPorts(p.starting.GetId())...)
	sockets, err := p.m.w.cfg.Networks.Listening(p.container.ID)
	isKnown := err == nil // not if the container has no network of its own, or the kernel does not list sockets
	if isKnown && expected.Initializing(p.probe.Port, p.probe.Path != "", time.Since(p.firstPassed), sockets) {
		return fmt.Errorf("port %d is open only on loopback, where other tasks cannot reach it", p.probe.Port)
	}
	p.starting = nil
	return nil
}

// connect runs a TCP or HTTP probe.
func (p *prober) connect(ctx context.Context) error {
	dialer, ok := p.m.w.cfg.Networks.(LoopbackDialer)
	if !ok {
		return errors.New("this node cannot connect to its containers: use a command as the probe")
	}
	c, err := dialer.DialLoopback(ctx, p.container.State.Pid, p.probe.Port)
	if err != nil {
		return fmt.Errorf("port %d: %w", p.probe.Port, withoutAddresses(err))
	}
	defer c.Close() //nolint:errcheck // the result is known
	if p.probe.Path == "" {
		return nil
	}
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("http://localhost:%d%s", p.probe.Port, p.probe.Path), nil)
	if err != nil {
		return err
	}
	request.Close, request.Host = true, p.host
	request.Header.Set("User-Agent", "skep-ready")
	path, _, _ := strings.Cut(p.probe.Path, "?")
	var response *http.Response
	err = request.Write(c)
	if err == nil {
		response, err = http.ReadResponse(bufio.NewReader(io.LimitReader(c, maxProbeResponse)), request)
	}
	if err != nil {
		return fmt.Errorf("GET %s: %w", path, withoutAddresses(err))
	}
	_ = response.Body.Close() // reads the rest, so that the server sees no reset
	if response.StatusCode < http.StatusOK || response.StatusCode >= http.StatusBadRequest {
		return fmt.Errorf("GET %s returns status %d", path, response.StatusCode)
	}
	return nil
}

// withoutAddresses returns the cause of a network error. The addresses in it change with every probe.
func withoutAddresses(err error) error {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Err
	}
	return err
}
