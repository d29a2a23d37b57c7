package dispatcher

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// arrivalRig is a term in which n1 and n2 have tasks in a network, and n3 has none.
type arrivalRig struct {
	*rig

	sessions map[string]string
	streams  map[string]*call[skepv1.NetworkUpdate]
}

func withArrivals(t *testing.T, test func(arrivalRig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		plain := newRig(t, aNode("n3"), anOverlay("back", "back"), onNetwork("t1", "n1", "back"), onNetwork("t2", "n2", "back"))
		r := arrivalRig{plain, map[string]string{}, map[string]*call[skepv1.NetworkUpdate]{}}
		r.lead()
		defer func() { r.stop() }()
		r.join("n1", "n2", "n3")
		r.confirm("n1", "n2", "n3")
		test(r)
	})
}

// join registers Skep nodes, and opens their streams.
func (r arrivalRig) join(nodes ...string) {
	r.Helper()
	for _, node := range nodes {
		engine := &api.EngineDescription{Plugins: []*api.PluginDescription{{Type: "Network", Name: model.SkepOverlay}}}
		req := &api.SessionRequest{Description: &api.NodeDescription{Hostname: node, Engine: engine}}
		session := open(r.rig, node, func(s *stream[api.SessionMessage]) error { return r.d.Session(req, s) })
		r.sessions[node] = session.latest().GetSessionId()
		r.streams[node] = r.watch(node, r.sessions[node])
	}
}

// confirm has nodes report their last updates as programmed.
func (r arrivalRig) confirm(nodes ...string) {
	r.Helper()
	for _, node := range nodes {
		r.programmed(node, r.sessions[node], r.streams[node].latest())
	}
}

// start adds a running task on n1.
func (r arrivalRig) start(id string) {
	r.Helper()
	r.update(func(tx *store.Tx) error { return tx.Create(onNetwork(id, "n1", "back")) })
	synctest.Wait()
}

// wait lets some seconds pass, in which the nodes send heartbeats.
func (r arrivalRig) wait(d time.Duration) {
	r.Helper()
	for range d / time.Second {
		for node, session := range r.sessions {
			if _, err := r.heartbeat(node, session); err != nil {
				r.Fatal(err)
			}
		}
		time.Sleep(time.Second)
	}
	synctest.Wait()
}

func (r arrivalRig) wantRouted(id string, want bool) {
	r.Helper()
	synctest.Wait()
	if got := r.d.Routed(r.state.View().Task(id)); got != want {
		r.Fatalf("task %s is routed: %v, want %v", id, got, want)
	}
}

func TestTaskIsRoutedOnceReachableNodesReport(t *testing.T) {
	for name, then := range map[string]func(arrivalRig){
		"it reports": func(r arrivalRig) { r.confirm("n2") },
		"it reports a later version": func(r arrivalRig) {
			r.start("later")
			r.confirm("n2")
		},
		"it reconnects": func(r arrivalRig) {
			r.streams["n2"] = r.watch("n2", r.sessions["n2"])
			r.wantRouted("new", false)
			r.confirm("n2")
		},
		"it is down":         func(r arrivalRig) { r.has("n2", api.NodeStatus_DOWN) },
		"it is disconnected": func(r arrivalRig) { r.has("n2", api.NodeStatus_DISCONNECTED) },
		"it is a Docker Engine": func(r arrivalRig) {
			r.update(func(tx *store.Tx) error {
				n := model.Clone(tx.Snapshot().Node("n2"))
				n.Description.Engine = new(api.EngineDescription)
				return tx.Update(n)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withArrivals(t, func(r arrivalRig) {
				before := &skepv1.NetworkUpdate{Version: r.state.View().Index()}
				r.start("new")
				r.confirm("n1")
				r.programmed("n2", r.sessions["n2"], before)
				r.wantRouted("new", false)
				select {
				case <-r.d.RoutedChanged(): // for the earlier tasks
				default:
				}
				then(r)
				r.wantRouted("new", true)
				if len(r.d.RoutedChanged()) == 0 {
					r.Error("the orchestrator is not woken")
				}
			})
		})
	}
}

func TestLaggingNodeIsAwaitedOnce(t *testing.T) {
	withArrivals(t, func(r arrivalRig) {
		r.start("first")
		r.confirm("n1")
		stale := r.streams["n2"].latest()
		r.wait(routeTimeout - time.Second)
		r.start("second")
		r.confirm("n1")
		r.wantRouted("first", false)
		if got := r.d.Lagging(); len(got) > 0 {
			r.Errorf("lagging before the timeout: %v", got)
		}

		r.wait(time.Second)
		r.wantRouted("first", true)
		r.wantRouted("second", true)
		if got := r.d.Lagging(); len(got) != 1 || got["n2"] != routeTimeout {
			r.Errorf("lagging after the timeout: %v", got)
		}

		r.programmed("n2", r.sessions["n2"], stale) // it is still behind
		r.start("third")
		r.wantRouted("third", false)
		r.confirm("n1")
		r.wantRouted("third", true)
		r.toStop("t1")
		r.confirm("n1")
		if !withdrawn(r.streams["n1"], "t1") {
			r.Error("a task that stops waits for the node that lags")
		}

		r.confirm("n2")
		if got := r.d.Lagging(); len(got) > 0 {
			r.Errorf("lagging after it has caught up: %v", got)
		}
		r.start("fourth")
		r.confirm("n1")
		r.wantRouted("fourth", false)
	})
}

func TestNewLeaderAwaitsRouting(t *testing.T) {
	withArrivals(t, func(r arrivalRig) {
		r.start("new")
		r.confirm("n1")
		r.stop()
		r.wantRouted("new", false)
		r.lead()
		r.join("n1")
		r.confirm("n1")
		r.wantRouted("new", false)
		r.join("n2")
		r.wantRouted("new", false)
		r.confirm("n2")
		r.wantRouted("new", true)
	})
}
