package agent

import (
	"bytes"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

// Networks reconciles this node's kernel with the desired state of the swarm's networks.
type Networks interface {
	// Apply applies an update and returns nil once the kernel matches it. Updates arrive in order from one goroutine;
	// an empty update only triggers reconciliation.
	Apply(ctx context.Context, u *skepv1.NetworkUpdate) error
	// Digest returns the netplan.Digest of the state received in updates.
	Digest() []byte
	// Refused returns the connections that network policies recently denied.
	Refused(ctx context.Context) ([]*skepv1.RefusedConnection, error)
	// Examine compares the kernel with the desired state, repairs any differences and returns them.
	Examine(ctx context.Context) ([]*skepv1.NetworkDifference, error)
	// Repairs returns the number of differences repaired since the process started.
	Repairs() uint64
	// Listening returns the externally reachable listening sockets of a running container that has its own network
	// namespace.
	Listening(containerID string) ([]lifecycle.Socket, error)
}

const (
	// withdrawWait is the longest a stopping task keeps running while other nodes stop routing traffic to it. It
	// covers most daemon restarts.
	withdrawWait = 15 * time.Second
	// enginesWait is the time allowed for Docker Engines, which send no acknowledgement, to learn by gossip that a
	// task is stopping. It is the delay that they use among themselves.
	enginesWait = 2 * time.Second
	// lingerWait is how long a task keeps running after all nodes have stopped routing to it, so that the last
	// connections can deliver their requests: servers drop connections without a request when they shut down. It
	// covers a TLS handshake over a high-latency link and is short compared with a container's start.
	lingerWait = 300 * time.Millisecond
	// programRetryDelay is the delay before a failed update is retried.
	programRetryDelay = time.Second
	// repairsEvery is how often the node's automatic repairs are reported.
	repairsEvery = 10 * time.Second
)

// networks applies the manager's network updates and reports what was programmed. A manager that does not implement
// the service, such as Docker's, has no overlay networks for this node.
func (a *Agent) networks(ctx context.Context, conn grpc.ClientConnInterface, session string) error {
	client := skepv1.NewNetworksClient(conn)
	stream, err := client.Watch(ctx, &skepv1.WatchNetworksRequest{SessionId: session})
	if err != nil {
		return err
	}
	updates := &updateQueue{waiting: make(chan struct{}, 1)}
	ended := make(chan error, 1)
	go func() { ended <- updates.receive(stream) }()
	var checks sync.WaitGroup
	defer checks.Wait()
	var again <-chan time.Time
	var routerChanged <-chan struct{}
	var version uint64
	repairs := a.cfg.Networks.Repairs()
	tick := time.NewTicker(repairsEvery)
	defer tick.Stop()
	for {
		u := &skepv1.NetworkUpdate{Version: version}
		select {
		case <-tick.C:
			if version == 0 || again != nil || a.cfg.Networks.Repairs() == repairs {
				continue
			}
		case err := <-ended:
			if status.Code(err) == codes.Unimplemented {
				a.worker.setOverlays(overlaysForeign)
				<-ctx.Done()
				return ctx.Err()
			}
			return err
		case <-updates.waiting:
			u = updates.pop()
			version = u.GetVersion()
			a.worker.setOverlays(overlaysServed)
		case <-again:
		case <-routerChanged:
		}
		again = nil
		order := u.GetCheck()
		a.worker.withdraw(u)
		a.worker.noteRoutes(u)
		report := &skepv1.ProgrammedRequest{SessionId: session, Version: version}
		err := a.program(ctx, u)
		if err != nil && ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			a.cfg.Log.Warn("networks not programmed, trying again", slog.Any("error", err))
			report.Version, report.Error = 0, err.Error()
			again = time.After(programRetryDelay)
		}
		if a.cfg.Router != nil {
			report.BusyTasks, routerChanged = a.cfg.Router.Busy()
		}
		var answered bool
		report.ExposedPorts, answered = a.worker.exposedPorts(ctx)
		if !answered {
			again = time.After(programRetryDelay)
		}
		now := a.cfg.Networks.Repairs()
		report.Repaired, repairs = now-repairs, now
		call, cancel := context.WithTimeout(ctx, callTimeout)
		_, callErr := client.Programmed(call, report)
		if callErr == nil && order != nil {
			answer := a.examine(call, session, order, err)
			// Probes of a blocked path take seconds, which updates must not wait for.
			checks.Go(func() { a.answerCheck(ctx, client, answer) })
		}
		cancel()
		if callErr != nil {
			return callErr
		}
	}
}

// examine compares this node's networks with what they should be, for a manager's check.
func (a *Agent) examine(ctx context.Context, session string, order *skepv1.CheckOrder, programmed error) *skepv1.CheckedRequest {
	answer := &skepv1.CheckedRequest{SessionId: session, CheckId: order.GetId()}
	if !bytes.Equal(order.GetDigest(), a.cfg.Networks.Digest()) {
		answer.Differences = append(answer.Differences, &skepv1.NetworkDifference{
			Kind: "state", Text: "network state differs from the managers'; requesting a full update",
		})
	}
	found, err := a.cfg.Networks.Examine(ctx)
	if err == nil {
		err = programmed
	}
	if err != nil {
		answer.Error = err.Error()
	}
	answer.Differences = append(answer.Differences, found...)
	answer.Refused, err = a.cfg.Networks.Refused(ctx)
	if err != nil && answer.GetError() == "" {
		answer.Error = err.Error()
	}
	return answer
}

// answerCheck adds the result of probing other nodes to the answer of a check, and sends it.
func (a *Agent) answerCheck(ctx context.Context, client skepv1.NetworksClient, answer *skepv1.CheckedRequest) {
	if p, ok := a.cfg.Networks.(Prober); ok {
		var err error
		answer.Paths, err = p.ProbePaths(ctx)
		if err != nil && answer.GetError() == "" {
			answer.Error = err.Error()
		}
	}
	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if _, err := client.Checked(call, answer); err != nil && ctx.Err() == nil {
		a.cfg.Log.Warn("result of the network check not sent", slog.Any("error", err))
	}
}

// withdraw records the tasks that Skep nodes have stopped routing traffic to. A complete update lists all of them.
func (w *worker) withdraw(u *skepv1.NetworkUpdate) {
	if len(u.GetWithdrawn()) == 0 && u.GetNode() == nil && !u.GetComplete() {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if u.GetNode() != nil {
		w.engines = u.GetNode().GetGossip()
	}
	if u.GetComplete() {
		clear(w.withdrawn)
	}
	for _, id := range u.GetWithdrawn() {
		w.withdrawn[id] = time.Now()
	}
	w.notify()
}

// awaitWithdrawal waits until a task can be stopped without dropping requests. It times out, because a swarm without
// a leader must not prevent a task from stopping.
func (w *worker) awaitWithdrawal(ctx context.Context, task *api.Task) {
	if w.cfg.Networks == nil || !spansNodes(task) {
		return
	}
	late, extended := time.NewTimer(withdrawWait), false
	defer late.Stop()
	for {
		w.mu.Lock()
		since, gone := w.withdrawn[task.GetId()]
		changed, engines := w.changed, w.engines
		w.mu.Unlock()
		if gone {
			wait := time.Duration(0)
			if task.GetStatus().GetState() == api.TaskState_RUNNING {
				wait = lingerWait
			}
			if engines && sharedWithEngines(task) {
				wait = enginesWait
			}
			select {
			case <-time.After(time.Until(since.Add(wait))):
			case <-ctx.Done():
			}
			return
		}
		select {
		case <-changed:
		case <-late.C:
			w.mu.Lock()
			draining := w.draining[task.GetId()]
			w.mu.Unlock()
			if draining && !extended {
				extended = true
				late.Reset(drainWait - withdrawWait)
				continue
			}
			w.cfg.Log.Warn("stopping task before all nodes have stopped routing to it", slog.String("task_id", task.GetId()))
			return
		case <-ctx.Done():
			return
		}
	}
}

// sharedWithEngines reports whether Docker Engines may route traffic to a task.
func sharedWithEngines(task *api.Task) bool {
	return slices.ContainsFunc(task.GetNetworks(), func(a *api.NetworkAttachment) bool {
		return model.Overlay(a.GetNetwork()) && netspec.Unshared(a.GetNetwork()) == ""
	})
}

// overlays identifies which implementation controls the swarm's overlay networks.
type overlays int

const (
	// overlaysUnknown means that no manager has responded yet.
	overlaysUnknown overlays = iota
	// overlaysServed means that Skep managers distribute the network state.
	overlaysServed
	// overlaysForeign means that Docker Engines exchange the network state by gossip.
	overlaysForeign
)

func (w *worker) setOverlays(o overlays) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.overlays != o {
		w.overlays = o
		w.notify()
	}
}

// foreign reports whether the managers are known to be another engine's.
func (w *worker) foreign() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.overlays == overlaysForeign
}

// checkOverlays rejects a task on an overlay network that this node cannot join. It waits until it is known whether
// the managers run Skep.
func (w *worker) checkOverlays(ctx context.Context, task *api.Task) error {
	if w.cfg.Networks == nil || !spansNodes(task) {
		return nil
	}
	for {
		w.mu.Lock()
		known, changed := w.overlays, w.changed
		w.mu.Unlock()
		switch known {
		case overlaysServed:
			return nil
		case overlaysForeign:
			return model.Errorf(model.Unimplemented,
				"a Skep node in a swarm of Docker Engine has no overlay networks and no ingress ports: publish with mode=host, use the network host, "+
					"or keep the service off this node by a constraint")
		case overlaysUnknown:
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// spansNodes reports whether a task has an endpoint in a network of the swarm.
func spansNodes(task *api.Task) bool {
	for _, a := range task.GetNetworks() {
		if model.Overlay(a.GetNetwork()) {
			return true
		}
	}
	return false
}
