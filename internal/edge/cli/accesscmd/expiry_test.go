package accesscmd_test

import (
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/sim/clitest"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func TestExpiryWarning(t *testing.T) {
	const day = 24 * time.Hour
	root, key := must(pki.NewUsersRoot(rand.Reader, time.Now().Add(-100*day))), must(pki.NewKey(rand.Reader))
	for _, c := range []struct {
		age      time.Duration
		me, want string
	}{
		{75 * day, `{"user":"alice"}`, ""},
		{77 * day, `{"user":"alice"}`, "ask an admin for a new file from `skep user renew alice`"},
		{77 * day, `{"user":"alice","can_renew":true}`, "alice.dockercontext user renew`"},
		{77 * day, `{"user":"alice","identity":"alice@example.test"}`, ""},
	} {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, c.me) }))
		serverCert, serverKey, err := root.IssueServer(rand.Reader, time.Now(), []string{"127.0.0.1"})
		if err != nil {
			t.Fatal(err)
		}
		server.TLS = &tls.Config{Certificates: []tls.Certificate{must(tls.X509KeyPair(serverCert, serverKey))}}
		server.StartTLS()
		t.Cleanup(server.Close)
		cert, _, err := root.IssueUser(rand.Reader, time.Now().Add(-c.age), must(pki.NewCSR(rand.Reader, key)), "alice", 90*day)
		if err != nil {
			t.Fatal(err)
		}
		meta := cmdutil.NewDockerMeta("", []string{"tcp://" + server.Listener.Addr().String()})
		file := cmdutil.ContextFile{Meta: meta, CA: root.CertPEM, Cert: cert, Key: must(pki.EncodeKey(key))}
		path := filepath.Join(t.TempDir(), "alice.dockercontext")
		if err := os.WriteFile(path, must(file.Encode(time.Now())), 0o600); err != nil {
			t.Fatal(err)
		}
		out, err := clitest.RunWithInput(t, "", path, "whoami")
		if err != nil || !strings.Contains(out, c.want) || strings.Contains(out, "WARNING") != (c.want != "") {
			t.Errorf("%+v: %s, %v", c, out, err)
		}
	}
}
