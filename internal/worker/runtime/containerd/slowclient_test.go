package containerd_test

import (
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// stalled is a client that reads nothing for longer than containerd and the shim wait for output after an exit.
type stalled struct {
	safeBuffer
	once sync.Once
}

func (s *stalled) Write(p []byte) (int, error) {
	s.once.Do(func() { time.Sleep(15 * time.Second) })
	return s.safeBuffer.Write(p)
}

// A process exits while the end of its output is still in the pipes. The sizes cover several capacities of those.
func TestSlowClientReceivesAllOutput(t *testing.T) {
	slow.Skip(t)
	b := newBench(t, nil).withBusybox(t)
	ctx := t.Context()
	host := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}}, nil)
	var clients sync.WaitGroup
	defer clients.Wait()
	receive := func(what string, size int, from func(runtime.Stdio) error) {
		clients.Go(func() {
			out := new(stalled)
			if err := from(runtime.Stdio{Stdout: out}); err != nil || len(out.String()) != size {
				t.Errorf("%s: received %d of %d bytes: %v", what, len(out.String()), size, err)
			}
		})
	}
	for _, size := range []int{100_000, 200_000, 300_000, 400_000} {
		write := "head -c " + strconv.Itoa(size) + " /dev/zero"
		for _, script := range []string{write, "sleep 1000 & " + write} {
			exec, err := b.ExecCreate(ctx, host, &container.ExecCreateRequest{Cmd: []string{"sh", "-c", script}, AttachStdout: true})
			if err != nil {
				t.Fatal(err)
			}
			receive("exec "+script, size, func(stdio runtime.Stdio) error { return b.ExecStart(ctx, exec, stdio) })
		}
		id := b.create(t, &container.Config{Cmd: []string{"sh", "-c", "sleep 2; " + write}}, nil)
		receive("attach", size, func(stdio runtime.Stdio) error { return b.Attach(ctx, id, stdio) })
		if err := b.Start(ctx, id); err != nil {
			t.Error(err)
		}
	}
}
