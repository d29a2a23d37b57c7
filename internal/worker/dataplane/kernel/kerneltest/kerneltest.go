// Package kerneltest provides scratch network namespaces for the tests of the data plane's packages. A Namespace belongs
// to one test and is deleted when that ends. Nothing here touches the host's own namespace.
package kerneltest

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

const (
	// replyTimeout is how long a test waits for a reply that must arrive.
	replyTimeout = 5 * time.Second
	// silenceTimeout is how long a test waits for a reply that must not arrive.
	silenceTimeout = 50 * time.Millisecond
)

// T is the part of [testing.TB] that this package uses.
type T interface {
	Helper()
	Cleanup(f func())
	TempDir() string
	Skipf(format string, args ...any)
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
}

// Namespace is a network namespace whose loopback interface is up.
type Namespace struct {
	*kernel.Space

	// Path is where it is mounted.
	Path string
	t    T
}

// New creates a namespace. It skips the test without root, ip or nft.
func New(t T) *Namespace {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skipf("needs root for network namespaces")
	}
	Require(t, "ip", "nft")
	n := &Namespace{Path: filepath.Join(t.TempDir(), "ns"), t: t}
	n.must(kernel.MakeNamespace(n.Path))
	t.Cleanup(func() { n.must(kernel.RemoveNamespace(n.Path)) })
	var err error
	n.Space, err = kernel.OpenAt(n.Path)
	n.must(err)
	t.Cleanup(n.Close)
	return n
}

// Require skips the test unless all programs are installed.
func Require(t T, programs ...string) {
	t.Helper()
	for _, p := range programs {
		if _, err := exec.LookPath(p); err != nil {
			t.Skipf("needs %s", p)
		}
	}
}

func (n *Namespace) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatalf("%v", err)
	}
}

// Do calls f in the namespace and fails the test if it returns an error.
func (n *Namespace) Do(f func() error) {
	n.t.Helper()
	n.must(kernel.Within(n.NS, f))
}

// Run runs a shell script in the namespace and returns its output. It fails the test if a command fails.
func (n *Namespace) Run(script string) string {
	n.t.Helper()
	var out []byte
	n.Do(func() (err error) {
		out, err = exec.Command("sh", "-ec", script).CombinedOutput() //nolint:noctx // bounded by the test's timeout
		if err != nil {
			return fmt.Errorf("%s: %w\n%s", script, err, out)
		}
		return nil
	})
	return string(out)
}

// Rules returns the namespace's nftables rules as nft prints them, without the values of counters.
func (n *Namespace) Rules() string {
	n.t.Helper()
	return n.Run("nft --stateless list ruleset")
}

// Link connects the namespace to peer with a veth pair, whose ends are called name here and eth0 there.
func (n *Namespace) Link(name string, peer *Namespace) {
	n.t.Helper()
	n.Run(fmt.Sprintf("ip link add %s up type veth peer name eth0 netns %q", name, peer.Path))
	peer.Run("ip link set eth0 up")
}

// Serve replies to each TCP connection or UDP datagram at address with the client's IP address, until the test ends.
// TCP connections stay open until the client closes them.
func (n *Namespace) Serve(network, address string) {
	n.t.Helper()
	var servers sync.WaitGroup
	n.t.Cleanup(servers.Wait)
	reply := func(client net.Addr) []byte {
		host, _, _ := net.SplitHostPort(client.String())
		return []byte(host)
	}
	if strings.HasPrefix(network, "udp") {
		var socket net.PacketConn
		n.Do(func() (err error) { socket, err = net.ListenPacket(network, address); return err }) //nolint:noctx // does not block
		n.t.Cleanup(func() { _ = socket.Close() })
		servers.Go(func() {
			for buf := make([]byte, 64); ; {
				_, client, err := socket.ReadFrom(buf)
				if err != nil {
					return
				}
				_, _ = socket.WriteTo(reply(client), client)
			}
		})
		return
	}
	var listener net.Listener
	n.Do(func() (err error) { listener, err = net.Listen(network, address); return err }) //nolint:noctx // does not block
	n.t.Cleanup(func() { _ = listener.Close() })
	servers.Go(func() {
		for {
			c, err := listener.Accept()
			if err != nil {
				return
			}
			defer c.Close() //nolint:errcheck // closed with the listener
			_, _ = c.Write(reply(c.RemoteAddr()))
		}
	})
}

// Dial connects to an address that must be reachable. The connection is closed when the test ends.
func (n *Namespace) Dial(network, address string) net.Conn {
	n.t.Helper()
	c, err := n.dial(network, address, replyTimeout)
	n.must(err)
	n.t.Cleanup(func() { _ = c.Close() })
	return c
}

func (n *Namespace) dial(network, address string, timeout time.Duration) (c net.Conn, err error) {
	err = kernel.Within(n.NS, func() error {
		c, err = net.DialTimeout(network, address, timeout) //nolint:noctx // bounded by timeout
		if err != nil {
			return err
		}
		return c.SetDeadline(time.Now().Add(timeout))
	})
	return c, err
}

// ask returns the reply of the server at address.
func (n *Namespace) ask(network, address string, timeout time.Duration) (string, error) {
	c, err := n.dial(network, address, timeout)
	if err != nil {
		return "", err
	}
	if strings.HasPrefix(network, "udp") {
		_, err = io.WriteString(c, "?")
	}
	buf, size := make([]byte, 64), 0
	if err == nil {
		size, err = c.Read(buf)
	}
	return string(buf[:size]), errors.Join(err, c.Close())
}

// WantReply checks that the server at address (see Serve) replies, and that it sees the client address seenAs.
func (n *Namespace) WantReply(network, address, seenAs string) {
	n.t.Helper()
	if got, err := n.ask(network, address, replyTimeout); err != nil || got != seenAs {
		n.t.Errorf("%s %s: the server saw %q, error %v; want %q", network, address, got, err, seenAs)
	}
}

// WantNoReply checks that a request to address is dropped or rejected.
func (n *Namespace) WantNoReply(network, address string) {
	n.t.Helper()
	if got, err := n.ask(network, address, silenceTimeout); err == nil {
		n.t.Errorf("%s %s: got the reply %q, want none", network, address, got)
	}
}

// Reconcile runs ensure with repairs enabled, and fails the test if it returns an error.
func Reconcile(t T, ensure func(*kernel.Report) error) {
	t.Helper()
	if err := ensure(&kernel.Report{Repair: true, Whole: true}); err != nil {
		t.Fatalf("reconcile: %v", err)
	}
}

// Differences runs ensure read-only and returns what it found, one difference on each line.
func Differences(t T, ensure func(*kernel.Report) error) string {
	t.Helper()
	x := &kernel.Report{Whole: true}
	if err := ensure(x); err != nil {
		t.Fatalf("compare: %v", err)
	}
	return strings.Join(x.Found, "\n")
}

// WantRepair checks that a read-only ensure reports the difference want without changing anything, and that no
// difference is left after a repair.
func WantRepair(t T, ensure func(*kernel.Report) error, want string) {
	t.Helper()
	for range 2 {
		if got := Differences(t, ensure); !strings.Contains(got, want) {
			t.Errorf("a read-only check found %q, want %q", got, want)
		}
	}
	Reconcile(t, ensure)
	if got := Differences(t, ensure); got != "" {
		t.Errorf("after the repair of %q, a check found %q", want, got)
	}
}
