package wire

import (
	"context"
	"crypto/rand"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/pki"
)

type beating struct {
	api.UnimplementedDispatcherServer
}

func (beating) Heartbeat(context.Context, *api.HeartbeatRequest) (*api.HeartbeatResponse, error) {
	return new(api.HeartbeatResponse), nil
}

// BenchmarkCall makes small calls as nodes do: one at a time, over mutual TLS. It counts both sides.
func BenchmarkCall(b *testing.B) {
	root, err := pki.NewRoot(rand.Reader, time.Now())
	if err != nil {
		b.Fatal(err)
	}
	manager, worker := new(Credentials), new(Credentials)
	manager.Set(issue(b, root, "manager", "swarm", pki.ManagerRole))
	worker.Set(issue(b, root, "worker", "swarm", pki.WorkerRole))
	s := NewServer(&Guard{
		Credentials: manager, Removed: func(string) bool { return false }, Leading: func() bool { return true },
		Leader: func(context.Context) (grpc.ClientConnInterface, error) { return nil, nil }, //nolint:nilnil // it leads
	})
	api.RegisterDispatcherServer(s, beating{})
	l, err := Listen(b.Context(), nil, "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	go func() { _ = s.Serve(l) }()
	defer s.Stop()
	conn, err := Dial(worker, l.Addr().String(), pki.ManagerRole)
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	client := api.NewDispatcherClient(conn)
	b.ReportAllocs()
	before := cpuTime(b)
	for b.Loop() {
		if _, err := client.Heartbeat(b.Context(), new(api.HeartbeatRequest)); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64((cpuTime(b)-before).Microseconds())/float64(b.N), "cpu-µs/op")
}

func cpuTime(b *testing.B) time.Duration {
	b.Helper()
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
