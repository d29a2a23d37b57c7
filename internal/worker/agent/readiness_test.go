package agent

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

// probedNetworks is a fake Networks whose containers respond to the host shop.test with a status.
// They refuse connections while it is zero.
type probedNetworks struct {
	noNetworks

	status atomic.Int32
	// onLoopback is set while the containers listen at no other address.
	onLoopback atomic.Bool
}

func (n *probedNetworks) Listening(string) ([]lifecycle.Socket, error) {
	if n.onLoopback.Load() {
		return []lifecycle.Socket{{Protocol: 6, Addr: netip.MustParseAddrPort("127.0.0.1:80")}}, nil
	}
	return []lifecycle.Socket{{Protocol: 6, Addr: netip.MustParseAddrPort("0.0.0.0:80")}}, nil
}

func TestProbeWaitsForAReachableServer(t *testing.T) {
	inBubble(t, func(r *rig) {
		n := &probedNetworks{noNetworks: noNetworks{t}}
		n.status.Store(200)
		n.onLoopback.Store(true)
		r.halt()
		r.nets = n
		r.start()
		r.assign(hooked("t1", api.TaskState_RUNNING, map[string]string{workload.ReadyLabel: "tcp://:80"}))
		time.Sleep(lifecycle.LoopbackWait / 2)
		r.want("t1", api.TaskState_STARTING, 1, 1)
		n.onLoopback.Store(false)
		time.Sleep(5 * time.Second)
		r.want("t1", api.TaskState_RUNNING, 1, 1)
	})
}

func (n *probedNetworks) DialLoopback(context.Context, int, uint16) (net.Conn, error) {
	status := n.status.Load()
	if status == 0 {
		return nil, syscall.ECONNREFUSED
	}
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		if q, err := http.ReadRequest(bufio.NewReader(server)); err == nil && q.Host == "shop.test" {
			_, _ = fmt.Fprintf(server, "HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n", status)
		}
	}()
	return client, nil
}

func TestReadinessProbe(t *testing.T) {
	inBubble(t, func(r *rig) {
		n := &probedNetworks{noNetworks: noNetworks{t}}
		r.halt()
		r.nets = n
		r.start()
		after := func(status int32, d time.Duration, state api.TaskState, err string) {
			t.Helper()
			n.status.Store(status)
			time.Sleep(d)
			r.want("t1", state, 1, 1)
			if got := r.m.err("t1"); got != err {
				t.Fatalf("the task's error is %q, want %q", got, err)
			}
		}
		const unready = "not ready: GET /ready returns status 503"
		r.assign(hooked("t1", api.TaskState_RUNNING, map[string]string{workload.ReadyLabel: "http://:80/ready?token=x", "skep.ready.host": "shop.test"}))
		after(0, time.Hour, api.TaskState_STARTING, "")
		after(302, 3*time.Second, api.TaskState_RUNNING, "")
		after(503, time.Hour, api.TaskState_RUNNING, unready)
		r.halt()
		r.start()
		after(0, 0, api.TaskState_RUNNING, unready)
		after(200, 5*time.Second, api.TaskState_RUNNING, "")
		after(0, 5*time.Second, api.TaskState_RUNNING, "not ready: port 80: connection refused")
		after(503, 2*time.Second, api.TaskState_RUNNING, "not ready: port 80: connection refused")
		after(503, nextProgress, api.TaskState_RUNNING, unready)
		r.assign(hooked("t1", api.TaskState_SHUTDOWN, nil))
		r.want("t1", api.TaskState_SHUTDOWN, 0, 1)
	})
}

func TestReadinessCommand(t *testing.T) {
	withHooks(t, func(r *rig, w *recordingEngine) {
		probed := func(id, script string) *api.Task {
			return hooked(id, api.TaskState_RUNNING, map[string]string{workload.ReadyLabel: fmt.Sprintf("[%q]", script)})
		}
		r.assign(probed("hangs", "exit 0 after 1h"))
		time.Sleep(time.Minute)
		r.want("hangs", api.TaskState_STARTING, 1, 1)
		if n := len(w.notes()); n != 1 {
			t.Errorf("%d commands run at once", n)
		}
		exits := probed("exits", "exit 1")
		exits.Spec.GetContainer().Command = []string{"exit 3 after 10s"}
		r.assign(probed("passes", "exit 0"), probed("fails", "exit 1"), exits)
		time.Sleep(time.Minute)
		r.want("passes", api.TaskState_RUNNING, 2, 3)
		r.want("fails", api.TaskState_STARTING, 2, 3)
		r.want("exits", api.TaskState_FAILED, 2, 3)
	})
}
