package sim

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/grpc"

	"github.com/skep-dev/skep/internal/platform/tunnel"
)

// TestTaskAPIChecksTheNode gives a node no access for the tasks of other nodes, or for its own tasks without a socket.
func TestTaskAPIChecksTheNode(t *testing.T) {
	inWorld(t, 29, 4, func(w *world) {
		w.initSwarm(2)
		own, other := w.machines[2], w.machines[3]
		spec := service("shop_web", 1)
		spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.id==" + own.id}}
		id := w.mustCreate(spec)
		w.await("it runs", time.Minute, w.converged)
		tasks, err := w.tasks(id)
		if err != nil || len(tasks) != 1 {
			t.Fatal(tasks, err)
		}
		for node, want := range map[*machine]string{own: "403 Forbidden", other: "has no task " + tasks[0].ID} {
			for _, manager := range w.machines[:2] {
				var got string
				node.stealIdentity().at(manager, func(ctx context.Context, conn *grpc.ClientConn) error {
					got = listAsTask(ctx, conn, tasks[0].ID)
					return nil
				})
				if !strings.Contains(got, want) {
					t.Errorf("%s through %s: %s, want %s", node.name, manager.name, got, want)
				}
			}
		}
	})
}

// listAsTask returns the status or the error of a request for the services.
func listAsTask(ctx context.Context, conn *grpc.ClientConn, task string) string {
	c, err := tunnel.OpenForTask(ctx, conn, task)
	if err != nil {
		return err.Error()
	}
	defer c.Close()
	if _, err := io.WriteString(c, "GET /services HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
		return err.Error()
	}
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	return resp.Status
}
