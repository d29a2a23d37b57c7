package kernel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// The remote end of a connection may use a port on which this namespace has a listener.
func TestResetConnectionSparesListeners(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("needs root")
	}
	path := filepath.Join(t.TempDir(), "net")
	if err := MakeNamespace(path); err != nil {
		t.Fatal(err)
	}
	err := WithinPath(path, func(netns.NsHandle) error { return resetBesideListener(t.Context()) })
	if err := errors.Join(err, RemoveNamespace(path)); err != nil {
		t.Fatal(err)
	}
}

func resetBesideListener(ctx context.Context) error {
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return err
	}
	if err := netlink.LinkSetUp(lo); err != nil {
		return err
	}
	var config net.ListenConfig
	config.SetMultipathTCP(false) // the kernel refuses to destroy the listeners that Go creates by default
	listener, err := config.Listen(ctx, "tcp4", ":80")
	if err != nil {
		return err
	}
	defer listener.Close()

	resetConnection(tuple{netip.MustParseAddrPort("127.0.0.9:80"), netip.MustParseAddrPort("127.0.0.1:40000")})
	server := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 80}
	client, err := net.DialTCP("tcp4", nil, server)
	if err != nil {
		return fmt.Errorf("the listener was closed: %w", err)
	}
	defer client.Close()

	local := client.LocalAddr().(*net.TCPAddr)
	resetConnection(tuple{local.AddrPort(), netip.MustParseAddrPort("127.0.0.1:80")})
	if err := client.SetReadDeadline(time.Now().Add(5 * time.Second)); err != nil {
		return err
	}
	if _, err := client.Read(make([]byte, 1)); errors.Is(err, unix.ECONNABORTED) {
		return nil
	}
	if errors.Is(netlink.SocketDestroy(local, server), unix.EOPNOTSUPP) {
		return nil // this kernel cannot destroy sockets
	}
	return errors.New("the connection was not reset")
}
