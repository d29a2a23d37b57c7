package kernel

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/vishvananda/netns"
	"golang.org/x/sync/errgroup"
)

// Busy clients reuse their ports within seconds. The kernel cannot distinguish the new connection from the tracked,
// closed one, so deleting that could hit the new one.
func TestEndFlowsSparesPortsThatAreUsedAgain(t *testing.T) {
	if _, err := exec.LookPath("nft"); err != nil || os.Getuid() != 0 {
		t.Skip("needs root and nft")
	}
	path := filepath.Join(t.TempDir(), "net")
	if err := MakeNamespace(path); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(WithinPath(path, reusePorts), RemoveNamespace(path)); err != nil {
		t.Fatal(err)
	}
}

// reusePorts connects to a second server while the flows to the first are ended, from the same ports.
func reusePorts(ns netns.NsHandle) error {
	const ports, first, second, unused = 3000, "127.0.0.2", "127.0.0.3", "127.0.0.4"
	server, err := net.Listen("tcp4", ":80")
	if err != nil {
		return err
	}
	defer server.Close()
	var clients, served []net.Conn
	closeAll := func() {
		for i, c := range clients {
			_ = served[i].Close()
			_, _ = io.Copy(io.Discard, c) // the side that closes last can reuse its port
			_ = c.Close()
		}
		clients, served = nil, nil
	}
	defer closeAll()
	connectAll := func() error {
		for port := range ports {
			c, err := net.DialTCP("tcp4", &net.TCPAddr{Port: 10000 + port}, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 100), Port: 80})
			if err != nil {
				return err
			}
			s, err := server.Accept()
			if err != nil {
				return err
			}
			clients, served = append(clients, c), append(served, s)
		}
		return nil
	}
	if err := errors.Join(leadTo(first), connectAll()); err != nil {
		return err
	}
	closeAll()
	if err := leadTo(second); err != nil {
		return err
	}
	var ending errgroup.Group
	ending.Go(func() error {
		_, err := EndFlows(ns, map[netip.Addr]bool{netip.MustParseAddr(first): true}, nil)
		return err
	})
	if err := errors.Join(connectAll(), ending.Wait(), leadTo(unused)); err != nil {
		return err
	}
	lost := 0
	for _, c := range clients {
		_, _ = c.Write([]byte{0}) // the reset has arrived when this returns
		if _, err := c.Write([]byte{0}); err != nil {
			lost++
		}
	}
	if lost > 0 {
		return fmt.Errorf("%d of %d new connections were reset", lost, ports)
	}
	return nil
}

// leadTo redirects new connections of the calling thread's namespace to a server.
func leadTo(server string) error {
	out, err := exec.Command("sh", "-ec", `ip link set lo up; nft "flush ruleset
		table ip t { chain c { type nat hook output priority -100; ip daddr 127.0.0.100 dnat to $0; }; }"`, server).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}
