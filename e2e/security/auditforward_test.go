package security

import (
	"bufio"
	"encoding/json"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/e2e/harness"
)

// TestAuditForwarding delivers every record to a syslog server that is down at first, across restarts of the daemon.
func TestAuditForwarding(t *testing.T) {
	t.Parallel()
	d, addr := harness.NewDaemon(t), harness.FreePort(t)
	flags := []string{"--audit-log-driver", "syslog", "--audit-log-opt", "syslog-address=tcp://" + addr}
	d.Start(t, flags...)
	d.Docker(t, "volume", "create", "first")
	d.Stop(t, syscall.SIGTERM)
	d.Start(t, flags...)
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	lines := make(chan string, 100) // more than the test causes
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			for scanner := bufio.NewScanner(conn); scanner.Scan(); {
				lines <- scanner.Text()
			}
			_ = conn.Close()
		}
	}()
	next := uint64(1)
	// receive removes a volume and reads the records up to that. Only the last record before a restart may repeat.
	receive := func(volume string) {
		t.Helper()
		d.Docker(t, "volume", "rm", volume)
		for r := (client.AuditRecord{}); r.Object != volume || !strings.HasPrefix(r.What, "DELETE"); next = r.Seq + 1 {
			select {
			case line := <-lines:
				head, text, _ := strings.Cut(line, "]: ")
				r = client.AuditRecord{}
				if err := json.Unmarshal([]byte(text), &r); err != nil || r.Seq != next && r.Seq != next-1 || !strings.Contains(head, "skep-audit") {
					t.Fatalf("got %s, %v, want record %d", line, err, next)
				}
			case <-time.After(time.Minute):
				t.Fatalf("record %d did not arrive", next)
			}
		}
	}
	receive("first")
	d.Stop(t, syscall.SIGTERM)
	d.Start(t, flags...)
	d.Docker(t, "volume", "create", "second")
	receive("second")
}
