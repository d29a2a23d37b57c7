package volumepeer_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/worker/treecopy"
	"github.com/skep-dev/skep/internal/worker/volumepeer"
)

// rig is a sender and a receiver, as the leader reaches them.
type rig struct {
	from, to string
	// caller is the node that the receiver takes the sender for, and ticket replaces the leader's if it is set.
	caller, ticket string
	// sendErr and receiveErr fail a round on one node.
	sendErr, receiveErr error

	server  *volumepeer.Server
	conn    *grpc.ClientConn
	serving sync.WaitGroup
}

func newRig(t *testing.T) *rig {
	t.Helper()
	r := &rig{from: t.TempDir(), to: t.TempDir(), caller: "from"}
	r.server = &volumepeer.Server{Caller: func(context.Context) (string, string, error) { return r.caller, "", nil }}
	listener, server := bufconn.Listen(1<<20), grpc.NewServer()
	skepv1.RegisterVolumePeersServer(server, r.server)
	go func() { _ = server.Serve(listener) }()
	var err error
	r.conn, err = grpc.NewClient("passthrough:///to", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		r.serving.Wait() // both nodes end with the leader's calls
		server.GracefulStop()
		_ = r.conn.Close()
	})
	return r
}

// tunnel is the leader's end of a call. Like a real one, it returns the node's error, and cancels the node's work.
type tunnel struct {
	io.Reader
	io.Writer

	end func()
}

func (c tunnel) Close() error { c.end(); return nil }

func (r *rig) dial(ctx context.Context, _ string) (io.ReadWriteCloser, error) {
	ctx, cancel := context.WithCancel(ctx)
	calls, toNode := io.Pipe()
	replies, toLeader := io.Pipe()
	r.serving.Go(func() {
		_, _ = toLeader.CloseWithError(r.serve(ctx, volumecall.New(tunnel{calls, toLeader, func() {}}))), calls.Close()
	})
	return tunnel{replies, toNode, func() { cancel(); _, _ = toNode.Close(), replies.Close() }}, nil
}

func (r *rig) serve(ctx context.Context, leader *volumecall.Conn) error {
	call := new(skepv1.VolumeCall)
	if err := leader.Receive(call); err != nil {
		return err
	}
	if call.GetAction() == skepv1.VolumeCall_AWAIT {
		return r.server.Await(ctx, call.GetPeer(), func() error { return leader.Send(new(skepv1.VolumeReply)) }, func(c *volumecall.Conn) error {
			return treecopy.Receive(ctx, c, r.to, 0, treecopy.Hooks{
				Begin:    func() error { return r.receiveErr },
				Complete: func(treecopy.ManifestFunc) error { return r.receiveErr },
			})
		})
	}
	return volumepeer.Push(ctx, leader, r.conn, call.GetPeer().GetTicket()+r.ticket, func(ctx context.Context, c *volumecall.Conn) error {
		return treecopy.NewSender(r.from, func() error { return r.sendErr }).Serve(ctx, c)
	})
}

func (r *rig) open(t *testing.T) (*volumecall.Direct, error) {
	t.Helper()
	return volumecall.Dialer(r.dial).OpenDirect(t.Context(), &skepv1.VolumeTransfer{FromNodeId: "from", ToNodeId: "to"}, "to:2377", "ticket")
}

func (r *rig) write(t *testing.T, name string, size int) []byte {
	t.Helper()
	data := make([]byte, size)
	_, _ = rand.Read(data)
	if err := os.WriteFile(filepath.Join(r.from, name), data, 0o600); err != nil {
		t.Fatal(err)
	}
	return data
}

func TestRounds(t *testing.T) {
	r := newRig(t)
	direct, err := r.open(t)
	if err != nil {
		t.Fatal(err)
	}
	defer direct.Close()
	for name, size := range map[string]int{"large": 3<<20 + 1, "small": 7} {
		want, copied := r.write(t, name, size), uint64(0)
		if err := direct.Round(t.Context(), 1<<30, func(n uint64) error { copied += n; return nil }); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(filepath.Join(r.to, name)); !bytes.Equal(got, want) || copied != uint64(size) {
			t.Errorf("%s: %d of %d bytes have arrived (%v), and %d were reported", name, len(got), size, err, copied)
		}
	}
	// The ticket has been used.
	err = volumepeer.Push(t.Context(), nil, r.conn, "ticket", nil)
	if model.KindOf(err) != model.Denied {
		t.Errorf("a second connection: %v", err)
	}
}

func TestOnlyTheAuthorizedNodeConnects(t *testing.T) {
	for name, change := range map[string]func(*rig){
		"another node":   func(r *rig) { r.caller = "other" },
		"another ticket": func(r *rig) { r.ticket = "2" },
	} {
		r := newRig(t)
		change(r)
		if _, err := r.open(t); model.KindOf(err) != model.Denied {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// The leader must learn why a round has failed, and that repeating it does not help.
func TestErrorsReachTheLeader(t *testing.T) {
	full := model.Errorf(model.Precondition, "no space left")
	for name, change := range map[string]func(*rig){
		"sender":   func(r *rig) { r.sendErr = full },
		"receiver": func(r *rig) { r.receiveErr = full },
	} {
		r := newRig(t)
		change(r)
		r.write(t, "file", 20<<20)
		direct, err := r.open(t)
		if err != nil {
			t.Fatal(err)
		}
		err = errors.Join(direct.Round(t.Context(), 0, func(uint64) error { return nil }), direct.Close())
		if err == nil || !strings.Contains(err.Error(), "no space left") || volumecall.Transient(err) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
