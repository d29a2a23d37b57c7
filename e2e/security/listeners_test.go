package security

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/e2e/harness"
)

const portOfUsers, portOfUI, portOfMetrics = "2376", "8443", "9323"

// TestAnonymousClients holds connections with unfinished headers open at each port of a manager that has little memory. The
// manager keeps few of them, and serves its users meanwhile.
func TestAnonymousClients(t *testing.T) {
	const perPort, keptPerPort = 1200, 512
	memory := harness.NewMemoryLimit(t, 512<<20)
	s := harness.NewSwarm(t, 1, 0, "--daemon-arg=--ui-addr=0.0.0.0:"+portOfUI, "--daemon-arg=--metrics-addr=0.0.0.0:"+portOfMetrics)
	m1, user := s.Node(t, "m1"), addUserCertificate(t, s)
	memory.Add(t, m1.PID)
	var early net.Conn
	harness.Eventually(t, 20*time.Second, "the user has access", func() (err error) {
		early, err = dialPort(t, m1, portOfUsers, user)
		if err != nil {
			return err
		}
		return get(early, "/_ping", "")
	})
	before := countDescriptors(t, m1)

	for _, port := range []string{portOfUsers, portOfUI, portOfMetrics} {
		var clients errgroup.Group
		clients.SetLimit(16)
		// Many short headers take the most memory. The smallest requests come last, since the manager keeps the most of those.
		headers := []string{"Padding: " + strings.Repeat("x", 900<<10), shortHeaders(60 << 10), shortHeaders(2 << 10), shortHeaders(2 << 10)}
		for i := range perPort {
			clients.Go(func() error {
				conn, err := dialPort(t, m1, port)
				if err == nil { // the manager may stop reading, or close it
					_ = conn.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
					_, _ = io.WriteString(conn, "GET / HTTP/1.1\r\n"+headers[i*len(headers)/perPort])
				}
				return err
			})
		}
		if err := clients.Wait(); err != nil {
			t.Fatalf("port %s: %v", port, err)
		}
		if open := countDescriptors(t, m1) - before; port == portOfUsers && open > keptPerPort+50 {
			t.Errorf("the manager keeps %d connections", open)
		}
		for _, probe := range []struct{ port, path, header string }{
			{portOfUsers, "/_ping", "X-Registry-Config: " + strings.Repeat("x", 500<<10) + "\r\n"}, {portOfUI, "/", ""}, {portOfMetrics, "/metrics", ""},
		} {
			conn, err := dialPort(t, m1, probe.port, user)
			if err == nil {
				err = get(conn, probe.path, probe.header)
			}
			if err != nil {
				t.Fatalf("port %s, while port %s is full: %v", probe.port, port, err)
			}
		}
	}
	if err := get(early, "/_ping", ""); err != nil {
		t.Errorf("the user's oldest connection: %v", err)
	}
	t.Logf("the manager has used %d MiB more", memory.Peak()>>20)
	harness.Eventually(t, 20*time.Second, "the manager closes the other connections", func() error {
		if open := countDescriptors(t, m1) - before; open > 20 {
			return fmt.Errorf("%d are open", open)
		}
		return nil
	})
}

// addUserCertificate adds a viewer, and returns its certificate.
func addUserCertificate(t *testing.T, s *harness.Swarm) tls.Certificate {
	t.Helper()
	dir := t.TempDir()
	file := filepath.Join(dir, "vera.dockercontext")
	if out, err := s.Skep(t, "m1", "user", "add", "vera", "-o", file); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	harness.Run(t, "docker", "--config", dir, "context", "import", "vera", file)
	files := strings.TrimSpace(harness.Run(t, "docker", "--config", dir, "context", "inspect", "--format", "{{.Storage.TLSPath}}", "vera"))
	cert, err := tls.LoadX509KeyPair(files+"/docker/cert.pem", files+"/docker/key.pem")
	if err != nil {
		t.Fatal(err)
	}
	return cert
}

// dialPort connects to a port of a node from its own network namespace, until the test ends.
func dialPort(t *testing.T, n harness.Node, port string, certs ...tls.Certificate) (conn net.Conn, err error) {
	if err := harness.InNetNS(harness.NetNS(n.PID), func() error {
		conn, err = net.DialTimeout("tcp", net.JoinHostPort(n.Addr, port), 10*time.Second)
		return err
	}); err != nil {
		return nil, err
	}
	raw := conn
	t.Cleanup(func() { raw.Close() })
	if port == portOfMetrics {
		return raw, nil
	}
	secured := tls.Client(raw, &tls.Config{InsecureSkipVerify: true, Certificates: certs})
	return secured, secured.HandshakeContext(t.Context())
}

// get sends a request with further header lines, and fails unless it succeeds.
func get(conn net.Conn, path, header string) error {
	host, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
	conn.SetDeadline(time.Now().Add(10 * time.Second))
	fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: %s\r\n%s\r\n", path, host, header)
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return err
	}
	if body, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusOK {
		return harness.Unexpected(resp.Status+" "+string(body), err)
	}
	return nil
}

func shortHeaders(size int) string {
	var b strings.Builder
	for i := int64(0); b.Len() < size; i++ {
		b.WriteString(strconv.FormatInt(i, 36) + ":\n")
	}
	return b.String()
}

func countDescriptors(t *testing.T, n harness.Node) int {
	t.Helper()
	entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", n.PID))
	if err != nil {
		t.Fatalf("the daemon has ended: %v", err)
	}
	return len(entries)
}
