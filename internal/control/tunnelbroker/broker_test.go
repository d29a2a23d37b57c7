package tunnelbroker

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/test/bufconn"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/tunnel"
)

// rig is a broker behind gRPC, in a bubble, over a state with nodes.
type rig struct {
	*testing.T

	state *replica.Memory
	conn  *grpc.ClientConn
	stop  context.CancelFunc // ends the term
	local *Broker            // opens the tunnels in memory, if it is set
}

// inTerm runs a test with tunnels that are opened over gRPC, and with those in memory.
func inTerm(t *testing.T, test func(*rig)) {
	t.Helper()
	t.Run("remote", func(t *testing.T) { withBroker(t, false, test) })
	t.Run("local", func(t *testing.T) { withBroker(t, true, test) })
}

func withBroker(t *testing.T, local bool, test func(*rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		state := replica.NewMemory(store.Empty())
		if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
			skep := map[string]string{feature.LevelLabel: "3"}
			plugins := []*api.PluginDescription{{Type: "Network", Name: model.SkepOverlay}}
			return errors.Join(
				tx.Create(node("n1", "worker1", api.NodeStatus_READY, &api.EngineDescription{Labels: skep, Plugins: plugins})),
				tx.Create(node("down", "worker2", api.NodeStatus_DOWN, &api.EngineDescription{Labels: skep, Plugins: plugins})),
				tx.Create(node("docker", "worker3", api.NodeStatus_READY, &api.EngineDescription{EngineVersion: "28.0.0"})),
			)
		}); err != nil {
			t.Fatal(err)
		}
		b := New(Config{State: state, Log: slog.New(slog.DiscardHandler), Caller: func(ctx context.Context) (string, string, error) {
			md, _ := metadata.FromIncomingContext(ctx)
			return strings.Join(md.Get("node"), ""), "", nil
		}})
		term, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- b.Run(term) }()
		server, listen := grpc.NewServer(), bufconn.Listen(1<<16)
		skepv1.RegisterTunnelsServer(server, b)
		go server.Serve(listen)
		conn, err := grpc.NewClient("passthrough:///broker", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listen.DialContext(ctx) }))
		if err != nil {
			t.Fatal(err)
		}
		defer func() {
			_ = conn.Close()
			stop()
			if err := <-ended; err != nil {
				t.Error(err)
			}
			server.Stop()
		}()
		synctest.Wait()
		r := &rig{T: t, state: state, conn: conn, stop: stop}
		if local {
			r.local = b
		}
		test(r)
	})
}

func node(id, name string, state api.NodeStatus_State, engine *api.EngineDescription) *api.Node {
	return &api.Node{Id: id, Status: &api.NodeStatus{State: state}, Description: &api.NodeDescription{Hostname: name, Engine: engine}}
}

// serve makes a node accept tunnels until the function that it returns is called.
func (r *rig) serve(id string, handlers map[string]tunnel.Handler) (end context.CancelFunc) {
	r.Helper()
	ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(r.Context(), "node", id))
	stream, err := skepv1.NewTunnelsClient(r.conn).Listen(ctx, new(skepv1.ListenTunnelsRequest))
	if err != nil {
		r.Fatal(err)
	}
	go func() {
		for {
			order, err := stream.Recv()
			if err != nil {
				return
			}
			go func() {
				if err := tunnel.Accept(ctx, r.conn, order, handlers[order.GetHandler()]); err != nil && ctx.Err() == nil {
					r.Errorf("accept: %v", err)
				}
			}()
		}
	}()
	synctest.Wait()
	return cancel
}

func (r *rig) dial(ctx context.Context, id, handler string) (*tunnel.Conn, error) {
	if r.local != nil {
		return r.local.Dial(ctx, r.conn, id, handler)
	}
	return tunnel.Open(ctx, r.conn, id, handler)
}

func (r *rig) open(id, handler string) *tunnel.Conn {
	r.Helper()
	c, err := r.dial(r.Context(), id, handler)
	if err != nil {
		r.Fatal(err)
	}
	return c
}

// echo sends all back once it has it, and a last word.
func echo(_ context.Context, c *tunnel.Conn) error {
	all, err := io.ReadAll(c)
	if err != nil {
		return err
	}
	_, err = c.Write(append(all, "end"...))
	return err
}

// TestBothDirections: bytes go in both directions, more than any buffer holds, and each direction has an
// end of its own.
func TestBothDirections(t *testing.T) {
	inTerm(t, func(r *rig) {
		defer r.serve("n1", map[string]tunnel.Handler{"echo": echo})()
		c := r.open("n1", "echo")
		sent := bytes.Repeat([]byte("0123456789abcdef"), 1<<16)
		if n, err := c.Write(sent); n != len(sent) || err != nil {
			t.Fatal(n, err)
		}
		if err := c.CloseWrite(); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Write([]byte("more")); !errors.Is(err, net.ErrClosed) {
			t.Errorf("written after the end: %v", err)
		}
		got, err := io.ReadAll(c)
		if err != nil || !bytes.Equal(got, append(sent, "end"...)) {
			t.Errorf("%d bytes came back of %d: %v", len(got), len(sent), err)
		}
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// TestSlowReader: who does not read stops the other end, so that nothing piles up on the way.
func TestSlowReader(t *testing.T) {
	inTerm(t, func(r *rig) {
		written := 0
		defer r.serve("n1", map[string]tunnel.Handler{"flood": func(ctx context.Context, c *tunnel.Conn) error {
			for block := make([]byte, 1<<15); ctx.Err() == nil; {
				n, err := c.Write(block)
				written += n
				if err != nil {
					return err
				}
			}
			return nil
		}})()
		c := r.open("n1", "flood")
		time.Sleep(time.Minute)
		synctest.Wait()
		if written < 1<<15 || written > 2<<20 {
			t.Errorf("%d bytes were written without a reader", written)
		}
		if err := c.Close(); err != nil { // ends the handler, else the bubble fails
			t.Fatal(err)
		}
	})
}

// A handler may finish while the end of its output is still on the way. The sizes cover several amounts of buffering.
func TestSlowReaderReceivesEverything(t *testing.T) {
	for size := 64 << 10; size <= 1<<20; size += 64 << 10 {
		inTerm(t, func(r *rig) {
			defer r.serve("n1", map[string]tunnel.Handler{"dump": func(_ context.Context, c *tunnel.Conn) error {
				_, err := c.Write(make([]byte, size))
				return errors.Join(err, c.Close())
			}})()
			c := r.open("n1", "dump")
			time.Sleep(time.Minute)
			got, err := io.ReadAll(c)
			if err := errors.Join(err, c.Close()); err != nil || len(got) != size {
				r.Errorf("received %d of %d bytes: %v", len(got), size, err)
			}
		})
	}
}

// TestRefusals: who cannot be reached is named at once, with the reason.
func TestRefusals(t *testing.T) {
	inTerm(t, func(r *rig) {
		end := r.serve("n1", nil)
		for _, c := range []struct {
			node, want string
			kind       model.Kind
		}{
			{"n1", `node worker1: its version of Skep does not serve "echo"`, model.Unimplemented},
			{"down", "node worker2 is down", model.Unavailable},
			{"docker", "node worker3 runs Docker Engine, which does not support tunnels from Skep's managers", model.Unimplemented},
			{"nobody", "node nobody not found", model.NotFound},
		} {
			begin := time.Now()
			_, err := r.dial(r.Context(), c.node, "echo")
			if err == nil || err.Error() != c.want || model.KindOf(err) != c.kind || time.Since(begin) > 0 {
				t.Errorf("after %s: %v, want %q", time.Since(begin), err, c.want)
			}
		}
		end()
		synctest.Wait()
		if _, err := r.dial(r.Context(), "n1", "echo"); err == nil ||
			err.Error() != "node worker1 has no connection to the managers at the moment" {
			t.Errorf("a node without a connection: %v", err)
		}
	})
}

// TestReasons: a reader hears why there is no more.
func TestReasons(t *testing.T) {
	hold := func(ctx context.Context, c *tunnel.Conn) error {
		if _, err := c.Write([]byte("x")); err != nil {
			return err
		}
		<-ctx.Done()
		return ctx.Err()
	}
	for name, c := range map[string]struct {
		handler tunnel.Handler
		then    func(r *rig, nodeGone func())
		want    string
	}{
		"the handler fails": {handler: func(_ context.Context, c *tunnel.Conn) error {
			_, err := c.Write([]byte("x"))
			return errors.Join(err, model.Errorf(model.NotFound, "no such thing"))
		}, want: "no such thing"},
		"the node dies":   {handler: hold, then: func(_ *rig, nodeGone func()) { nodeGone() }, want: "the connection to node worker1 was lost"},
		"the term ends":   {handler: hold, then: func(r *rig, _ func()) { r.stop() }, want: "the swarm's leader changed"},
		"the reader ends": {handler: hold, then: nil, want: "i/o timeout"},
	} {
		t.Run(name, func(t *testing.T) {
			inTerm(t, func(r *rig) {
				end := r.serve("n1", map[string]tunnel.Handler{"it": c.handler})
				defer end()
				conn := r.open("n1", "it")
				defer conn.Close()
				if _, err := io.ReadFull(conn, make([]byte, 1)); err != nil {
					t.Fatal(err)
				}
				if c.then != nil {
					c.then(r, end)
				}
				if err := conn.SetReadDeadline(time.Now().Add(time.Second)); err != nil {
					t.Fatal(err)
				}
				begin := time.Now()
				_, err := conn.Read(make([]byte, 1))
				if err == nil || err.Error() != c.want || time.Since(begin) > time.Second {
					t.Errorf("after %s: %v, want %q", time.Since(begin), err, c.want)
				}
				if late := errors.Is(err, os.ErrDeadlineExceeded); late != (c.then == nil && c.want == "i/o timeout") {
					t.Errorf("%v is a deadline: %v", err, late)
				}
			})
		})
	}
}

// TestForeignNode: a node cannot accept what another one was asked for.
func TestForeignNode(t *testing.T) {
	inTerm(t, func(r *rig) {
		ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(r.Context(), "node", "n1"))
		defer cancel()
		stream, err := skepv1.NewTunnelsClient(r.conn).Listen(ctx, new(skepv1.ListenTunnelsRequest))
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		opened := make(chan error, 1)
		go func() {
			_, err := r.dial(r.Context(), "n1", "echo")
			opened <- err
		}()
		order, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		thief := metadata.AppendToOutgoingContext(r.Context(), "node", "docker")
		if err := tunnel.Accept(thief, r.conn, order, echo); err != nil {
			t.Fatal(err)
		}
		if err := <-opened; err == nil || err.Error() != "node worker1 does not answer" {
			t.Errorf("another node accepted: %v", err)
		}
	})
}

// BenchmarkTunnel is how fast bytes go from a node to a reader, through one broker.
func BenchmarkTunnel(b *testing.B) {
	listen := bufconn.Listen(1 << 20)
	state := replica.NewMemory(store.Empty())
	if _, err := state.Update(b.Context(), func(tx *store.Tx) error {
		return tx.Create(node("n1", "worker1", api.NodeStatus_READY, &api.EngineDescription{
			Labels: map[string]string{feature.LevelLabel: "3"}, Plugins: []*api.PluginDescription{{Type: "Network", Name: model.SkepOverlay}},
		}))
	}); err != nil {
		b.Fatal(err)
	}
	broker := New(Config{
		State: state, Log: slog.New(slog.DiscardHandler), Caller: func(context.Context) (string, string, error) { return "n1", "", nil },
	})
	term, stop := context.WithCancel(b.Context())
	defer stop()
	go broker.Run(term)
	server := grpc.NewServer()
	skepv1.RegisterTunnelsServer(server, broker)
	go server.Serve(listen)
	defer server.Stop()
	conn, err := grpc.NewClient("passthrough:///broker", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listen.DialContext(ctx) }))
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	time.Sleep(10 * time.Millisecond) // until the term has begun
	orders, err := skepv1.NewTunnelsClient(conn).Listen(term, new(skepv1.ListenTunnelsRequest))
	if err != nil {
		b.Fatal(err)
	}
	go func() {
		order, err := orders.Recv()
		if err != nil {
			return
		}
		_ = tunnel.Accept(term, conn, order, func(_ context.Context, c *tunnel.Conn) error {
			for block := make([]byte, 32<<10); ; {
				if _, err := c.Write(block); err != nil {
					return err
				}
			}
		})
	}()
	c, err := tunnel.Open(term, conn, "n1", "zeros")
	if err != nil {
		b.Fatal(err)
	}
	defer c.Close()
	block := make([]byte, 1<<20)
	b.SetBytes(int64(len(block)))
	for b.Loop() {
		if _, err := io.ReadFull(c, block); err != nil {
			b.Fatal(err)
		}
	}
}

// TestOutsideTermIsTransient: a move was given up if its controller had started before the broker, or outlived it.
func TestOutsideTermIsTransient(t *testing.T) {
	inTerm(t, func(r *rig) {
		r.stop()
		synctest.Wait()
		if _, err := tunnel.Open(r.Context(), r.conn, "n1", "echo"); model.KindOf(err) != model.Unavailable {
			r.Errorf("got %v, of the kind %v", err, model.KindOf(err))
		}
	})
}
