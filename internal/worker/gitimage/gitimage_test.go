package gitimage

import (
	"os"
	"testing"
	"testing/fstest"
)

func TestRootCertificatesOfFedora(t *testing.T) {
	const bundle = "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem"
	root := t.TempDir()
	if err := os.CopyFS(root, fstest.MapFS{bundle[1:]: {}}); err != nil {
		t.Fatal(err)
	}
	if got := rootCertificates(root); got != bundle {
		t.Errorf("got %q", got)
	}
}
