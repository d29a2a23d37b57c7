package cli

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// forwardStack has an echo server on a worker, which publishes no port.
const forwardStack = `
services:
  db:
    image: IMAGE
    entrypoint: [busybox, nc, -ll, -p, "5432", -e, busybox, cat]
    stop_signal: SIGKILL
    deploy: {placement: {constraints: [node.role==worker]}, update_config: {monitor: 1s}}
`

// TestForward reaches a task on a worker from another host, as the operator of its stack.
func TestForward(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	p := s.NewProject(t, "shop", forwardStack)
	p.Must(t, "", harness.DeployAndWait)
	host := s.NewExternalHost(t)
	harness.Run(t, "nsenter", "--net="+host.NetNS, "ip", "link", "set", "lo", "up")
	shop, blog := s.NewOperator(t, host, "shop"), s.NewOperator(t, host, "blog")
	for _, refused := range []struct {
		user       *harness.Operator
		port, want string
	}{{blog, "5432", "no service or task shop_db"}, {shop, "0:81", "accepts no connection on port 81"}, {shop, "db", "not a TCP port"}} {
		if out, err := refused.user.Skep("forward", "shop_db", refused.port); err == nil || !strings.Contains(err.Error(), refused.want) {
			t.Errorf("%s forwards port %s: %v\n%s", refused.user.Name, refused.port, err, out)
		}
	}

	address, exited := startForward(t, shop, "shop_db", "0:5432")
	dial := func() (conn *net.TCPConn) {
		err := harness.InNetNS(host.NetNS, func() error {
			c, err := new(net.Dialer).DialContext(t.Context(), "tcp", address)
			conn, _ = c.(*net.TCPConn)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		if err := conn.SetDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		return conn
	}
	wantEcho(t, dial())
	p.Must(t, "", "restart shop_db")
	wantEcho(t, dial())
	p.Must(t, "", "audit ls", "shop-operator", "service: shop_db; port: 5432")

	open := dial()
	if _, err := open.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(open, make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	p.Must(t, "", "user rm "+shop.Name)
	if rest, err := io.ReadAll(open); err != nil || len(rest) > 0 {
		t.Errorf("the connection of a removed user has %q: %v", rest, err)
	}
	dial()
	select {
	case err := <-exited:
		if err == nil {
			t.Error("the command of a removed user has succeeded")
		}
	case <-time.After(30 * time.Second):
		t.Error("the command of a removed user still runs")
	}
}

// startForward runs `skep forward` until the test ends, and returns its local address.
func startForward(t *testing.T, user *harness.Operator, args ...string) (address string, exited <-chan error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	command := user.Command(ctx, append([]string{"--json", "forward"}, args...)...)
	command.Stderr = t.Output()
	out, err := command.StdoutPipe()
	if err == nil {
		err = command.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	var started struct{ Address string }
	err = json.NewDecoder(bufio.NewReader(out)).Decode(&started)
	result := make(chan error, 1)
	go func() {
		result <- command.Wait()
		close(result)
	}()
	t.Cleanup(func() {
		cancel()
		<-result
	})
	if err != nil {
		t.Fatal(err)
	}
	return started.Address, result
}

// wantEcho sends a megabyte, closes its side of the connection, and expects to get it all back.
func wantEcho(t *testing.T, conn *net.TCPConn) {
	t.Helper()
	sent := bytes.Repeat([]byte("\x00\xff0123456789abcd"), 1<<16)
	go func() {
		_, _ = conn.Write(sent) // the comparison shows a failure
		_ = conn.CloseWrite()
	}()
	if got, err := io.ReadAll(conn); err != nil || !bytes.Equal(got, sent) {
		t.Errorf("got %d of %d bytes back: %v", len(got), len(sent), err)
	}
}
