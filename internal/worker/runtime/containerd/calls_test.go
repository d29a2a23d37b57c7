package containerd

import (
	"net"
	"path/filepath"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/emptypb"
)

// A containerd that is killed may have accepted a connection that it never serves. Calls wait for its successor, also
// those that change something: they were not sent.
func TestCallsWaitAfterAFailedHandshake(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error { return s.SendMsg(new(emptypb.Empty)) }))
	defer server.Stop()
	go func() {
		if c, err := listener.Accept(); err == nil {
			c.Read(make([]byte, 1))
			c.Close()
		}
		server.Serve(listener)
	}()
	conn, err := grpc.NewClient("unix://"+socket, append(dialOptions(), grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.Invoke(t.Context(), "/containers/Create", new(emptypb.Empty), new(emptypb.Empty)); err != nil {
		t.Error(err)
	}
}
