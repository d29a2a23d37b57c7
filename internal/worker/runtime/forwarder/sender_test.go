package forwarder

import (
	"bufio"
	"context"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"
)

// TestSenderAwaitsAck does not count a line as sent while it is in the kernel's buffer.
func TestSenderAwaitsAck(t *testing.T) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	options := map[string]string{"syslog-address": "tcp://" + listener.Addr().String()}
	s := NewSender(Config{Log: slog.New(slog.DiscardHandler)}, "skep-audit", "syslog", options)
	defer s.Close()
	// The server reads nothing until its receive buffer is full.
	line, sent := []byte(strings.Repeat("x", 8<<10)), 0
	for ; ; sent++ {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		err := s.Send(ctx, time.Now(), line)
		cancel()
		if err != nil {
			break
		}
	}
	// Without acknowledgments, the sender's own buffer would take megabytes more.
	if sent == 0 || sent*len(line) > 1<<20 {
		t.Errorf("%d lines count as sent", sent)
	}
	conn, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if first, err := bufio.NewReader(conn).ReadString('\n'); err != nil || !strings.Contains(first, " skep-audit[") {
		t.Errorf("%.60q, %v", first, err)
	}
}
