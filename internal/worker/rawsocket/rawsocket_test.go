package rawsocket

import (
	"net"
	"syscall"
	"testing"
	"time"
)

func TestDatagramReturnsToItsSender(t *testing.T) {
	server, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	client, err := net.Dial("udp4", server.LocalAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	client.SetDeadline(time.Now().Add(time.Minute))
	raw, _ := server.SyscallConn()
	var c Caller
	var from Address
	buf := make([]byte, 16)
	raw.Control(func(fd uintptr) {
		if n, errno := c.Receive(fd, buf, 0, nil); n != 0 || errno != syscall.EAGAIN {
			t.Errorf("without a datagram: %d, %v", n, errno)
		}
	})
	for _, text := range []string{"hello", ""} {
		client.Write([]byte(text))
		raw.Read(func(fd uintptr) bool {
			n, errno := c.Receive(fd, buf, 0, &from)
			if errno == 0 {
				c.Send(fd, buf[:n], &from)
			}
			return errno != syscall.EAGAIN
		})
		if n, err := client.Read(buf); err != nil || string(buf[:n]) != text || from.AddrPort().String() != client.LocalAddr().String() {
			t.Errorf("received %q, %v; the sender was %v", buf[:n], err, from.AddrPort())
		}
	}
}
