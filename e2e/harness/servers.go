package harness

import (
	"crypto/x509"
	"encoding/pem"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// WriteCertificate writes the files cert.pem and key.pem for the host's address to a directory.
func (o *ExternalHost) WriteCertificate(t *testing.T, dir string) {
	t.Helper()
	pair := o.Certificate(t).Certificates[0]
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	for name, block := range map[string]*pem.Block{
		"cert.pem": {Type: "CERTIFICATE", Bytes: pair.Certificate[0]}, "key.pem": {Type: "PRIVATE KEY", Bytes: key},
	} {
		if err := os.WriteFile(filepath.Join(dir, name), pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// Start runs a server on the host until stop is called or the test ends. Its output is logged if the test has failed.
func (o *ExternalHost) Start(t *testing.T, name string, command ...string) (stop func()) {
	t.Helper()
	Run(t, "nsenter", "--net="+o.NetNS, "ip", "link", "set", "lo", "up")
	var out strings.Builder
	cmd := exec.CommandContext(t.Context(), "nsenter", append([]string{"--net=" + o.NetNS}, command...)...)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &out, &out, time.Second
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	stop = sync.OnceFunc(func() {
		_ = cmd.Process.Kill() // it may have failed to start
		if err := cmd.Wait(); t.Failed() {
			t.Logf("%s: %v\n%s", name, err, &out)
		}
	})
	t.Cleanup(stop)
	return stop
}

// StartOIDCProvider starts npm's oidc-provider with a new signing key. tools/oidc-provider/server.mjs describes its arguments.
func (o *ExternalHost) StartOIDCProvider(t *testing.T, issuer, dir string, more ...string) (stop func()) {
	t.Helper()
	server := filepath.Join(filepath.Dir(SkepBinary(t)), ".oidc-provider", "server.mjs")
	stop = o.Start(t, "the provider", append([]string{"node", server, issuer, dir}, more...)...)
	Eventually(t, time.Minute, "the provider listens", func() error {
		_, err := Try(t, 10*time.Second, "nsenter", "--net="+o.NetNS, "curl", "-fsS", "--noproxy", "*",
			"--cacert", dir+"/cert.pem", issuer+"/jwks")
		return err
	})
	return stop
}
