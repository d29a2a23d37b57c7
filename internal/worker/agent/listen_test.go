package agent

import (
	"context"
	"io/fs"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

// overlaysOf reports the overlays as available, if the rig's networks need that.
type overlaysOf struct {
	skepv1.UnimplementedNetworksServer

	r *rig
}

func (o overlaysOf) Watch(req *skepv1.WatchNetworksRequest, stream skepv1.Networks_WatchServer) error {
	e, ok := o.r.nets.(*listeningNetworks)
	if !ok {
		return o.UnimplementedNetworksServer.Watch(req, stream)
	}
	if err := stream.Send(&skepv1.NetworkUpdate{Complete: true, Version: 1}); err != nil {
		return err
	}
	for {
		select {
		case <-stream.Context().Done():
			return nil
		case u := <-e.says:
			if err := stream.Send(u); err != nil {
				return err
			}
		}
	}
}

func (overlaysOf) Programmed(context.Context, *skepv1.ProgrammedRequest) (*skepv1.ProgrammedResponse, error) {
	return new(skepv1.ProgrammedResponse), nil
}

// listeningNetworks is a fake Networks whose containers listen on port 80 once on is set.
type listeningNetworks struct {
	noNetworks

	on    atomic.Bool
	gone  atomic.Bool // the containers' network namespaces are removed
	asked atomic.Int32
	says  chan *skepv1.NetworkUpdate // the manager's next update
}

func (*listeningNetworks) Apply(context.Context, *skepv1.NetworkUpdate) error { return nil }

func (e *listeningNetworks) Listening(string) ([]lifecycle.Socket, error) {
	e.asked.Add(1)
	if e.gone.Load() {
		return nil, fs.ErrNotExist
	}
	if !e.on.Load() {
		return nil, nil
	}
	return []lifecycle.Socket{{Protocol: 6, Addr: netip.MustParseAddrPort("[::]:80")}}, nil
}

// web is a task whose service publishes port 80.
func web(desired api.TaskState) *api.Task {
	t := task("t1", desired)
	t.Networks = []*api.NetworkAttachment{{
		Network: &api.Network{
			Id: "net", Spec: &api.NetworkSpec{Annotations: &api.Annotations{Name: "net"}}, DriverState: &api.Driver{Name: "overlay"},
		},
		Addresses: []string{"10.0.0.3/24"},
	}}
	t.Endpoint = &api.Endpoint{Spec: &api.EndpointSpec{Ports: []*api.PortConfig{{TargetPort: 80, PublishedPort: 8080}}}}
	return t
}

func withListeningNetworks(t *testing.T, test func(*rig, *listeningNetworks)) {
	t.Helper()
	inBubble(t, func(r *rig) {
		e := &listeningNetworks{noNetworks: noNetworks{t}, says: make(chan *skepv1.NetworkUpdate)}
		r.halt()
		r.nets = e
		r.start()
		test(r, e)
	})
}

func TestTaskRunsOnceItListens(t *testing.T) {
	withListeningNetworks(t, func(r *rig, e *listeningNetworks) {
		r.assign(web(api.TaskState_RUNNING))
		r.want("t1", api.TaskState_STARTING, 1, 1)
		e.on.Store(true)
		time.Sleep(2 * listenPollMax)
		r.want("t1", api.TaskState_RUNNING, 1, 1)
		before := e.asked.Load()
		e.on.Store(false) // detecting that is the job of a health check
		time.Sleep(lifecycle.ListenWait)
		r.want("t1", api.TaskState_RUNNING, 1, 1)
		r.halt()
		r.start()
		r.lose()
		r.want("t1", api.TaskState_RUNNING, 1, 1)
		if after := e.asked.Load(); after != before {
			t.Errorf("a running task was looked at %d times", after-before)
		}
	})
}

func TestTaskThatNeverListensStillRuns(t *testing.T) {
	withListeningNetworks(t, func(r *rig, e *listeningNetworks) {
		r.assign(web(api.TaskState_RUNNING))
		r.want("t1", api.TaskState_STARTING, 1, 1)
		if asked := e.asked.Load(); asked < 10 || asked > 40 {
			t.Errorf("looked %d times in two seconds", asked)
		}
		r.halt() // the wait counts from the container's start, not the agent's
		time.Sleep(lifecycle.ListenWait)
		r.want("t1", api.TaskState_STARTING, 1, 1)
		r.start()
		r.want("t1", api.TaskState_RUNNING, 1, 1)
	})
}

func TestTaskExitsBeforeItListens(t *testing.T) {
	withListeningNetworks(t, func(r *rig, _ *listeningNetworks) {
		r.assign(web(api.TaskState_RUNNING))
		list, err := r.engine.List(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if err := r.engine.Exit(list[0].ID, 3); err != nil {
			t.Fatal(err)
		}
		r.settle()
		r.want("t1", api.TaskState_FAILED, 0, 1)
	})
}

// cleaningEngine is an engine that is still cleaning up after its containers once exited is set.
type cleaningEngine struct {
	Engine

	exited atomic.Bool
}

func (e *cleaningEngine) Exited(context.Context, string) (bool, error) { return e.exited.Load(), nil }

func TestExitedTaskIsNeverRunning(t *testing.T) {
	for name, networkGone := range map[string]bool{"its network is removed": true, "the wait for its port ends": false} {
		t.Run(name, func(t *testing.T) {
			withListeningNetworks(t, func(r *rig, e *listeningNetworks) {
				engine := &cleaningEngine{Engine: r.engine}
				r.halt()
				r.runs = engine
				r.start()
				r.assign(web(api.TaskState_RUNNING))
				engine.exited.Store(true)
				e.gone.Store(networkGone)
				time.Sleep(lifecycle.ListenWait)
				if err := r.engine.Exit("web.1.t1", 3); err != nil {
					r.Fatal(err)
				}
				r.settle()
				r.want("t1", api.TaskState_FAILED, 0, 1)
				r.m.mu.Lock()
				defer r.m.mu.Unlock()
				if states := r.m.statuses["t1"]; slices.Contains(states, api.TaskState_RUNNING) {
					r.Errorf("the task was reported as %v", states)
				}
			})
		})
	}
}

func TestTaskIsStoppedBeforeItListens(t *testing.T) {
	withListeningNetworks(t, func(r *rig, _ *listeningNetworks) {
		r.assign(web(api.TaskState_RUNNING))
		r.want("t1", api.TaskState_STARTING, 1, 1)
		r.assign(web(api.TaskState_SHUTDOWN))
		time.Sleep(withdrawWait) // the task's withdrawal is never confirmed
		r.settle()
		r.want("t1", api.TaskState_SHUTDOWN, 0, 1)
	})
}

// A task that has a health check, or that receives no traffic, does not wait to listen.
func TestListenWaitIsSkipped(t *testing.T) {
	withListeningNetworks(t, func(r *rig, e *listeningNetworks) {
		checked, alone := web(api.TaskState_RUNNING), web(api.TaskState_RUNNING)
		checked.GetSpec().GetContainer().Healthcheck = &api.HealthConfig{
			Test: []string{"CMD", "x"}, Interval: durationpb.New(100 * time.Millisecond),
		}
		alone.Id, alone.Slot, alone.Networks = "t2", 2, nil
		r.assign(checked, alone)
		r.want("t1", api.TaskState_RUNNING, 2, 2)
		r.want("t2", api.TaskState_RUNNING, 2, 2)
		if e.on.Load() {
			t.Error("the tasks listen, so this shows nothing")
		}
	})
}

// A stopping server drops connections that have not sent their request yet. So a task keeps running briefly for
// connections that were routed to it just before its withdrawal.
func TestTaskLingersForLastConnections(t *testing.T) {
	withListeningNetworks(t, func(r *rig, e *listeningNetworks) {
		e.on.Store(true)
		r.assign(web(api.TaskState_RUNNING))
		r.assign(web(api.TaskState_SHUTDOWN))
		r.want("t1", api.TaskState_RUNNING, 1, 1)
		e.says <- &skepv1.NetworkUpdate{Version: 2, Withdrawn: []string{"t1"}}
		time.Sleep(lingerWait - time.Millisecond)
		synctest.Wait()
		r.want("t1", api.TaskState_RUNNING, 1, 1)
		r.settle()
		r.want("t1", api.TaskState_SHUTDOWN, 0, 1)
	})
}

// A task that routers still have requests in flight to waits longer for its withdrawal, but not forever.
func TestTaskDrainsWithinALimit(t *testing.T) {
	withListeningNetworks(t, func(r *rig, e *listeningNetworks) {
		e.on.Store(true)
		r.assign(web(api.TaskState_RUNNING))
		r.assign(web(api.TaskState_SHUTDOWN))
		e.says <- &skepv1.NetworkUpdate{Version: 2, Draining: []string{"t1"}}
		time.Sleep(drainWait - 5*time.Second)
		r.want("t1", api.TaskState_RUNNING, 1, 1)
		time.Sleep(5 * time.Second)
		r.settle()
		r.want("t1", api.TaskState_SHUTDOWN, 0, 1)
	})
}

// Docker Engines do not confirm updates, so a task on a network that may include them keeps running briefly after all
// Skep nodes have stopped routing to it.
func TestTaskLingersForDockerEngines(t *testing.T) {
	for name, c := range map[string]struct {
		gossip bool
		edit   func(*api.Network)
		waits  bool
	}{
		"with engines": {true, func(*api.Network) {}, true},
		"without":      {false, func(*api.Network) {}, false},
		"engines, an encrypted network": {
			true, func(n *api.Network) { n.DriverState.Options = map[string]string{netspec.EncryptedOption: ""} }, false,
		},
		"engines, a network with IPv6": {
			true, func(n *api.Network) { n.Ipam = &api.IPAMOptions{Configs: []*api.IPAMConfig{{Subnet: "fd00::/64"}}} }, false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			withListeningNetworks(t, func(r *rig, e *listeningNetworks) {
				e.on.Store(true)
				one := func(desired api.TaskState) *api.Task {
					task := web(desired)
					c.edit(task.GetNetworks()[0].GetNetwork())
					return task
				}
				r.assign(one(api.TaskState_RUNNING))
				time.Sleep(2 * listenPollMax)
				r.want("t1", api.TaskState_RUNNING, 1, 1)
				e.says <- &skepv1.NetworkUpdate{Version: 2, Node: &skepv1.LocalNode{Id: "n", Gossip: c.gossip}}
				r.assign(one(api.TaskState_SHUTDOWN))
				e.says <- &skepv1.NetworkUpdate{Version: 3, Withdrawn: []string{"t1"}}
				time.Sleep(enginesWait / 2)
				state, running := api.TaskState_SHUTDOWN, 0
				if c.waits {
					state, running = api.TaskState_RUNNING, 1
				}
				r.want("t1", state, running, 1)
				time.Sleep(enginesWait)
				r.want("t1", api.TaskState_SHUTDOWN, 0, 1)
			})
		})
	}
}
