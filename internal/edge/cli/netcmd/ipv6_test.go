package netcmd_test

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

// The command checks the nodes only once all addresses are allocated.
func TestEnableIPv6Waits(t *testing.T) {
	l, err := net.Listen("unix", filepath.Join(t.TempDir(), "s"))
	if err != nil {
		t.Fatal(err)
	}
	var calls atomic.Int32
	swarm := fakeswarm.New()
	s := &httptest.Server{Listener: l, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch fakeswarm.Path(r) {
		case "/skep/v1/networks/enable-ipv6":
			n := calls.Add(1)
			_, _ = fmt.Fprintf(w, `{"network": "ingress", "subnet": "fd00::/64", "changed": %t, "pending": %d}`, n == 1, 2-n)
		case "/skep/v1/networks/check":
			_, _ = fmt.Fprintf(w, `{"nodes": [{"node_name": "after %d calls"}]}`, calls.Load())
		default:
			swarm.ServeHTTP(w, r)
		}
	})}}
	s.Start()
	defer s.Close()
	const want = "network ingress now has the IPv6 subnet fd00::/64\nafter 2 calls: correct\n"
	if out := clitest.Must(t, "unix://"+l.Addr().String(), "net", "enable-ipv6"); !strings.HasPrefix(out, want) {
		t.Errorf("got %q, want %q", out, want)
	}
}
