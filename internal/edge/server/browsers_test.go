package server

import (
	"crypto/rand"
	"crypto/tls"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
)

// TestBrowserNames: browsers reach a manager by the names in its certificate, and who comes by another reads
// what would admit it.
func TestBrowserNames(t *testing.T) {
	root, err := pki.NewUsersRoot(rand.Reader, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	with := func(names ...string) *browsers {
		b := &browsers{users: newUserServer(&Config{UIAddr: "0.0.0.0:2378"})}
		if len(names) == 0 {
			return b
		}
		certPEM, keyPEM, err := root.IssueServer(rand.Reader, time.Now(), names)
		if err != nil {
			t.Fatal(err)
		}
		pair, err := tls.X509KeyPair(certPEM, keyPEM)
		if err != nil {
			t.Fatal(err)
		}
		b.given.Store(&pair)
		return b
	}
	for _, c := range []struct {
		b       *browsers
		host    string
		port    uint32
		want    string
		refused string
	}{
		{with("swarm.example", "m1.example"), "", 0, "https://swarm.example:2378/", ""},
		{with("swarm.example", "m1.example"), "m1.example", 443, "https://m1.example:443/", ""},
		{with("*.example"), "any.example", 0, "https://any.example:2378/", ""},
		{with("2001:db8::1"), "", 0, "https://[2001:db8::1]:2378/", ""},
		{with(), "", 0, "https://192.0.2.1:2378/", ""},
		{with("*.example"), "", 0, "", "with --manager"},
		{with("swarm.example"), "evil.test", 0, "", "is for swarm.example, and not for evil.test"},
		{&browsers{users: newUserServer(&Config{})}, "", 0, "", "start it with --ui-addr"},
	} {
		page, err := c.b.Page(nil, "viewer", &skepv1.CertificateRequest{Host: c.host, Port: c.port, Manager: "192.0.2.1"})
		if got := page.URL; got != c.want || (err == nil) != (c.refused == "") || err != nil && !strings.Contains(err.Error(), c.refused) {
			t.Errorf("%q, port %d: %q, %v, want %q %q", c.host, c.port, got, err, c.want, c.refused)
		}
	}
	for host, want := range map[string]string{
		"swarm.example": "", "swarm.example:2378": "", "evil.test:2378": "--tlscert", "127.0.0.1": "--tlscert", "": "--tlscert",
	} {
		if got := with("swarm.example").Foreign(host); (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("%q: %q, want %q", host, got, want)
		}
	}
	if got := with().Foreign("evil.test"); !strings.Contains(got, "skep ui link add NAME --manager evil.test") {
		t.Errorf("without a certificate of the configuration: %q", got)
	}
}
