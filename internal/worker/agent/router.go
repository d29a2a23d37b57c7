package agent

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

// Router is the node's HTTPS router.
type Router interface {
	// Apply changes the router's configuration, and returns nil once no router of this node sends new requests to the
	// tasks that the update removes. Updates arrive in order, each after the network state that it
	// needs. After an error the update is kept, and Apply is called again with an empty one. What only Fault reports,
	// such as a port that is in use, is no error.
	Apply(ctx context.Context, u *skepv1.RouterUpdate) error
	// Busy returns the sorted IDs of the tasks that were removed from the configuration and still have requests in
	// flight, and a channel that is closed when the list changes. It is current when Apply returns. Upgraded connections,
	// such as websockets, do not count.
	Busy() (taskIDs []string, changed <-chan struct{})
	// Fault returns why the router does not serve all routes, with the next step; nil if it does.
	Fault() error
}

// RouterObserver is implemented by a Router whose requests the leader acts on.
type RouterObserver interface {
	// Awaited returns the sorted IDs of the on-demand services whose requests are held, and a channel that is closed when
	// the list changes.
	Awaited() (serviceIDs []string, changed <-chan struct{})
	// Failing returns the sorted IDs of the services that have recently had a response with a status 5xx, and a channel
	// that is closed when one is added.
	Failing() (serviceIDs []string, added <-chan struct{})
}

// drainWait is the longest a stopping task keeps running while routers have requests in flight to it. The leader
// ends the wait sooner if no other task serves the routes.
const drainWait = 30 * time.Second

// program applies an update to the kernel and then to the router. The router's part has private keys, so the data plane,
// which keeps a journal, never sees it.
func (a *Agent) program(ctx context.Context, u *skepv1.NetworkUpdate) error {
	router := cmp.Or(u.GetRouter(), new(skepv1.RouterUpdate))
	u.Router, u.Routed, u.Draining = nil, nil, nil
	err := a.cfg.Networks.Apply(ctx, u)
	a.faults.programmed(err)
	if a.cfg.Router == nil {
		return err
	}
	return errors.Join(err, a.cfg.Router.Apply(ctx, router))
}

// noteRoutes records at which ports routers connect to this node's tasks, and which tasks they are draining.
func (w *worker) noteRoutes(u *skepv1.NetworkUpdate) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if u.GetComplete() || u.GetRouted() != nil {
		w.routed, w.routesKnown = u.GetRouted().GetTasks(), true
		select {
		case w.rerouted <- struct{}{}:
		default:
		}
	}
	for _, id := range u.GetDraining() {
		if w.tasks[id] != nil {
			w.draining[id] = true
		}
	}
}

// routedPorts returns the TCP ports at which routers connect to a task.
func (w *worker) routedPorts(taskID string) []uint32 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.routed[taskID].GetPorts()
}

// exposedPorts answers the leader's questions about exposed ports, by task ID. all is false if it must be called again.
func (w *worker) exposedPorts(ctx context.Context) (ports map[string]uint32, all bool) {
	w.mu.Lock()
	asked := map[string]*managed{}
	for id, routed := range w.routed {
		if routed.GetAskExposed() {
			asked[id] = w.tasks[id]
		}
	}
	w.mu.Unlock()
	ports = map[string]uint32{}
	for id, m := range asked {
		if m == nil { // the assignments of a new session have not arrived yet
			continue
		}
		task, _ := m.current()
		if c, err := m.find(ctx, task); err == nil && c != nil {
			ports[id] = lifecycle.OnlyTCP(exposed(c))
		}
	}
	return ports, len(ports) == len(asked)
}

// notListening describes the first of the ports at which routers cannot connect to a container, or returns "".
func (w *worker) notListening(ports []uint32, containerID string) string {
	if len(ports) == 0 {
		return ""
	}
	sockets, err := w.cfg.Networks.Listening(containerID)
	if err != nil { // the container exited, or the kernel does not list sockets
		return ""
	}
	return lifecycle.NotListening(ports, sockets)
}
