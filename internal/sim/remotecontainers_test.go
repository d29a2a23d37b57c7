package sim

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
)

// open makes a request whose answer is a stream, and returns that. The caller closes it.
func (m *machine) open(ctx context.Context, method, path string, in any) (*http.Response, error) {
	body, err := json.Marshal(in)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+m.ip+":80"+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if strings.HasSuffix(path, "/start") {
		req.Header.Set("Connection", "Upgrade")
		req.Header.Set("Upgrade", "tcp")
	}
	user := m.w.desk.Host("10.9.9.1")
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, addr string) (net.Conn, error) { return user.Dial(ctx, addr) },
	}
	return transport.RoundTrip(req)
}

// taskOn returns a running task of a service on a machine.
func (w *world) taskOn(service string, m *machine) swarm.Task {
	w.t.Helper()
	tasks, err := w.tasks(service)
	if err != nil {
		w.t.Fatal(err)
	}
	for _, task := range tasks {
		if task.NodeID == m.id && task.Status.State == swarm.TaskStateRunning {
			return task
		}
	}
	w.t.Fatalf("no task of %s runs on %s", service, m.name)
	return swarm.Task{}
}

// TestContainersAnywhere checks that each manager reaches a task's container on any node by all its names, and that a
// worker refers to the managers.
func TestContainersAnywhere(t *testing.T) {
	inWorld(t, 21, 5, func(w *world) {
		w.initSwarm(3)
		id := w.mustCreate(service("web", 10))
		w.await("it runs", time.Minute, w.converged)
		for _, on := range w.machines {
			task := w.taskOn(id, on)
			cid := task.Status.ContainerStatus.ContainerID
			name := fmt.Sprintf("web.%d.%s", task.Slot, task.ID)
			for _, from := range w.machines[:3] {
				for _, typed := range []string{cid, cid[:12], name, name[:strings.LastIndexByte(name, '.')]} {
					var got container.InspectResponse
					if err := from.call("GET", "/containers/"+typed+"/json", nil, &got); err != nil || got.ID != cid {
						t.Errorf("%s asked for %s on %s: %q, %v", from.name, typed, on.name, got.ID, err)
					}
				}
				// A task's id is the task's for `docker inspect`, and its container's elsewhere.
				if err := from.call("GET", "/containers/"+task.ID+"/json", nil, nil); err == nil || err.Error() != "404: No such container: "+task.ID {
					t.Errorf("inspecting task %s as a container: %v", task.ID, err)
				}
				if err := from.call("GET", "/containers/"+task.ID+"/top", nil, nil); err != nil {
					t.Errorf("%s on %s: %v", from.name, on.name, err)
				}
				if from == on {
					continue
				}
				if err := from.call("POST", "/containers/"+name+"/stop", nil, nil); err == nil ||
					!strings.Contains(err.Error(), "skep scale") {
					t.Errorf("stopped from another node: %v", err)
				}
			}
			if worker := w.machines[4]; worker != on {
				if err := worker.call("GET", "/containers/"+name+"/json", nil, nil); err == nil || !strings.Contains(err.Error(), "ask a manager") {
					t.Errorf("a worker returned %v", err)
				}
			}
		}
		if err := w.machines[0].call("GET", "/containers/nothing/json", nil, nil); err == nil ||
			err.Error() != "404: No such container: nothing" {
			t.Errorf("what is nowhere: %v", err)
		}
	})
}

// TestStreamsEnd checks that a stream from another node ends with an error when that node or the leader is lost, and
// ends on that node when the client disconnects.
func TestStreamsEnd(t *testing.T) {
	for name, lose := range map[string]func(w *world, on *machine){
		"the node":   func(_ *world, on *machine) { on.powerOff() },
		"the leader": func(w *world, _ *machine) { w.leader().kill() },
		"the client": nil,
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 22, 4, func(w *world) {
				w.initSwarm(3)
				id := w.mustCreate(service("web", 8))
				w.await("it runs", time.Minute, w.converged)
				on, from := w.machines[3], w.machines[0]
				if from == w.leader() {
					from = w.machines[1]
				}
				ctx, cancel := context.WithCancel(context.Background())
				defer cancel()
				resp, err := from.open(ctx, "GET", "/containers/"+w.taskOn(id, on).Status.ContainerStatus.ContainerID+"/stats", nil)
				if err != nil {
					t.Fatal(err)
				}
				defer resp.Body.Close()
				samples := bufio.NewReader(resp.Body)
				for range 3 {
					if _, err := samples.ReadBytes('\n'); err != nil {
						t.Fatal(err)
					}
				}
				if lose == nil {
					cancel()
					w.sleep(time.Second) // the bubble fails if a goroutine leaks
					return
				}
				lose(w, on)
				begin, ended := time.Now(), make(chan error, 1)
				go func() {
					_, err := io.Copy(io.Discard, samples)
					ended <- err
				}()
				select {
				case err := <-ended:
					if !errors.Is(err, io.ErrUnexpectedEOF) {
						t.Errorf("the stream ended with %v", err)
					}
				case <-time.After(20 * time.Second):
					t.Error("the stream hangs")
				}
				t.Logf("after %s", time.Since(begin))
			})
		})
	}
}

// TestStreamsOutliveSessions checks that streams into a node's containers survive when the node opens a new session to
// update its description.
func TestStreamsOutliveSessions(t *testing.T) {
	inWorld(t, 23, 2, func(w *world) {
		w.initSwarm(1)
		id := w.mustCreate(service("web", 4))
		w.await("it runs", time.Minute, w.converged)
		manager, on := w.machines[0], w.machines[1]
		resp, err := manager.open(context.Background(), "GET", "/containers/"+w.taskOn(id, on).Status.ContainerStatus.ContainerID+"/stats", nil)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		var cluster swarm.Swarm
		manager.must("GET", "/swarm", nil, &cluster)
		before := cluster.TLSInfo.TrustRoot
		cluster.Spec.CAConfig.ForceRotate++
		manager.must("POST", fmt.Sprintf("/swarm/update?version=%d", cluster.Version.Index), cluster.Spec, nil)
		w.await("all nodes report that they trust the new root", 5*time.Minute, func() error {
			var nodes []swarm.Node
			err := manager.call("GET", "/nodes", nil, &nodes)
			for _, n := range nodes {
				if n.Description.TLSInfo.TrustRoot == before {
					err = errors.Join(err, fmt.Errorf("%s does not", n.Description.Hostname))
				}
			}
			return err
		})
		samples := bufio.NewReader(resp.Body)
		for begin := time.Now(); ; {
			line, err := samples.ReadBytes('\n')
			if err != nil {
				t.Fatalf("the stream ended with %v", err)
			}
			var sample container.StatsResponse
			if err := json.Unmarshal(line, &sample); err != nil {
				t.Fatal(err)
			}
			if sample.Read.After(begin) {
				return
			}
		}
	})
}
