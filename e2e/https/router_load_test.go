package https

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/skep-dev/skep/e2e/harness"
)

// routerClients are clients on a host outside the swarm, which connect to the router of one node.
type routerClients struct {
	host  *harness.ExternalHost
	roots *x509.CertPool
	node  string // its address
}

// transport returns a transport for the given major version of HTTP.
func (c routerClients) transport(version int) *http.Transport {
	t := harness.RouterTransport(c.host.NetNS, c.roots, func() string { return c.node })
	t.Protocols = new(http.Protocols)
	t.Protocols.SetHTTP1(version == 1)
	t.Protocols.SetHTTP2(version == 2)
	return t
}

// post sends a request that neither the client nor the router repeats after a broken connection.
func (routerClients) post(transport *http.Transport, url string) (string, error) {
	response, err := (&http.Client{Transport: transport, Timeout: 20 * time.Second}).Post(url, "text/plain", strings.NewReader("order"))
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = errors.New(response.Status)
	}
	return string(body), err
}

// postOnce is like post, on a new connection.
func (c routerClients) postOnce(url string) (string, error) {
	transport := c.transport(1)
	defer transport.CloseIdleConnections()
	return c.post(transport, url)
}

// websocket upgrades a connection, and returns it with a function that checks that it still echoes.
func (c routerClients) websocket(t *testing.T, url string) (conn io.Closer, ping func() error) {
	t.Helper()
	request, _ := http.NewRequest(http.MethodGet, url, nil)
	request.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"websocket"}}
	response, err := c.transport(1).RoundTrip(request)
	if err != nil || response.StatusCode != http.StatusSwitchingProtocols {
		t.Fatalf("upgrade: %+v, %v", response, err)
	}
	socket := response.Body.(io.ReadWriteCloser)
	t.Cleanup(func() { socket.Close() })
	return socket, func() error {
		defer time.AfterFunc(10*time.Second, func() { socket.Close() }).Stop()
		if _, err := io.WriteString(socket, "ping"); err != nil {
			return err
		}
		_, err := io.ReadFull(socket, make([]byte, len("ping")))
		return err
	}
}

// load sends requests over HTTP/1.1, HTTP/2, gRPC and new connections until stop is called. Any failure fails the test.
func (c routerClients) load(t *testing.T) (stop func()) {
	t.Helper()
	const url = "https://web.test/?delay=100ms"
	one, two := c.transport(1), c.transport(2)
	conn, err := grpc.NewClient("passthrough:///rpc.test:443", grpc.WithTransportCredentials(credentials.NewClientTLSFromCert(c.roots, "")),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return one.DialContext(ctx, "tcp", addr) }))
	if err != nil {
		t.Fatal(err)
	}
	running, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	for name, send := range map[string]func() (string, error){
		"HTTP/1.1":        func() (string, error) { return c.post(one, url) },
		"HTTP/2":          func() (string, error) { return c.post(two, url) },
		"new connections": func() (string, error) { return c.postOnce(url) },
		"gRPC": func() (string, error) {
			ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
			defer cancel()
			reply := new(wrapperspb.StringValue)
			err := conn.Invoke(ctx, "/test.Echo/Echo", wrapperspb.String("hello"), reply)
			if err == nil && reply.GetValue() != "hello" {
				err = fmt.Errorf("reply %q", reply.GetValue())
			}
			return "", err
		},
	} {
		clients.Go(func() {
			sent := 0
			for ; running.Err() == nil; time.Sleep(10 * time.Millisecond) {
				if _, err := send(); err != nil {
					t.Errorf("%s, request %d at %s: %v", name, sent, time.Now().Format(harness.TimeFormat), err)
					return
				}
				sent++
			}
			t.Logf("%s: %d requests", name, sent)
		})
	}
	stop = sync.OnceFunc(func() {
		cancel()
		clients.Wait()
		one.CloseIdleConnections()
		two.CloseIdleConnections()
		conn.Close()
	})
	t.Cleanup(stop)
	return stop
}
