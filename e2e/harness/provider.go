package harness

import (
	"net"
	"os"
	"testing"

	"github.com/skep-dev/skep/internal/sim/fakeidp"
)

// NewProvider starts an identity provider on the host, and writes its CA certificate to a file.
func (o *ExternalHost) NewProvider(t *testing.T, caFile string) *fakeidp.Provider {
	t.Helper()
	Run(t, "nsenter", "--net="+o.NetNS, "ip", "link", "set", "lo", "up") // for clients on the same host
	var l net.Listener
	err := InNetNS(o.NetNS, func() (err error) {
		l, err = new(net.ListenConfig).Listen(t.Context(), "tcp", o.Addr.String()+":0")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	p := fakeidp.Serve(t, l, o.Certificate(t))
	if err := os.WriteFile(caFile, p.CA, 0o600); err != nil {
		t.Fatal(err)
	}
	return p
}
